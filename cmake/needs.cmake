# The libraries of other projects, each as a target cake::NAME. All names here begin with cake, since the cache is shared
# with a project that builds this one, and OPENSSL_FOUND or ZLIB_LIBRARIES are its own.
#
# If some are missing, one line names their Debian packages. Within another project that line comes only when a component
# that needs them is built, so nobody has to install or to switch off what they do not link.

find_package(PkgConfig QUIET)

# cake_needs(NAME COMPONENT DEBIAN_PACKAGES [MODULE...]): without modules of pkg-config it is the library of that name.
function(cake_needs name component packages)
  set(found "")
  if(NOT ARGN)
    string(TOLOWER ${name} library)
    find_library(CAKE_${name} ${library})
    set(found ${CAKE_${name}})
  elseif(PKG_CONFIG_FOUND)
    pkg_check_modules(CAKE_${name} QUIET IMPORTED_TARGET GLOBAL ${ARGN})
    if(CAKE_${name}_FOUND)
      set(found PkgConfig::CAKE_${name})
    endif()
  else()
    list(PREPEND packages pkg-config)
  endif()
  add_library(cake_needs_${name} INTERFACE)
  add_library(cake::${name} ALIAS cake_needs_${name})
  if(found)
    target_link_libraries(cake_needs_${name} INTERFACE ${found})
  else()
    add_dependencies(cake_needs_${name} cake_missing_${component})
    set_property(GLOBAL APPEND PROPERTY cake_missing_${component} ${packages})
  endif()
endfunction()

function(cake_report_missing)
  set(all "")
  foreach(component python core sqlite lmdb http programs)
    get_property(packages GLOBAL PROPERTY cake_missing_${component})
    if(packages)
      if(CAKE_PROGRAMS OR NOT component STREQUAL "http") # The Python package can do without the endpoint.
        list(APPEND all ${packages})
      endif()
      list(REMOVE_DUPLICATES packages)
      add_custom_target(cake_missing_${component} VERBATIM
        COMMAND ${CMAKE_COMMAND} -E echo "datacake::${component} lacks libraries. On Debian: apt install" ${packages}
                "and run cmake again"
        COMMAND ${CMAKE_COMMAND} -E false)
    endif()
  endforeach()
  if(all AND (CAKE_PROGRAMS OR CAKE_PYTHON))
    list(REMOVE_DUPLICATES all)
    list(JOIN all " " all)
    message(FATAL_ERROR " datacake lacks libraries. On Debian: apt install ${all}") # the space keeps it on one line
  endif()
endfunction()
