# The extension module datacake._native, for `pip install .` (see pyproject.toml). The module contains Datacake's static
# libraries, and links the system's shared libraries of other projects.

# Finds Python, and adds a missing compiler or missing Python headers to the list that cake_report_missing prints.
macro(cake_needs_python)
  find_package(Python 3.15 QUIET COMPONENTS Interpreter Development.Module)
  if(NOT CMAKE_C_COMPILER)
    set_property(GLOBAL APPEND PROPERTY cake_missing_python gcc libc6-dev)
  endif()
  if(NOT Python_Development.Module_FOUND)
    set_property(GLOBAL APPEND PROPERTY cake_missing_python python3-dev)
  endif()
endmacro()

function(cake_python_module)
  set(native ${PROJECT_SOURCE_DIR}/bindings/python/native)
  set(source ${PROJECT_BINARY_DIR}/_native.c)
  file(GLOB inputs CONFIGURE_DEPENDS ${native}/*)
  add_custom_command(OUTPUT ${source} COMMAND Python::Interpreter ${native}/generate.py ${source} DEPENDS ${inputs} VERBATIM)

  add_library(cake_python MODULE ${source})
  set_target_properties(cake_python PROPERTIES PREFIX "" OUTPUT_NAME _native SUFFIX .abi3.so C_EXTENSIONS ON)
  target_include_directories(cake_python PRIVATE ${native})
  target_link_libraries(cake_python PRIVATE Python::Module datacake::instance-static)
  get_property(missing GLOBAL PROPERTY cake_missing_http)
  if(missing) # The option http= then names these packages.
    list(JOIN missing " " missing)
    target_compile_definitions(cake_python PRIVATE "MISSING_HTTP_PACKAGES=\"${missing}\"")
  else()
    target_link_libraries(cake_python PRIVATE datacake::http-static)
  endif()
  # The module exports no cake_* symbols, so it cannot clash with another copy of the library in the same process.
  target_link_options(cake_python PRIVATE -Wl,--exclude-libs,ALL)
  install(TARGETS cake_python LIBRARY DESTINATION datacake)
endfunction()
