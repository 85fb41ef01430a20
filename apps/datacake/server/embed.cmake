# Writes a C file that defines page_files (admin/page.h) and openapi_json: cmake -DSERVER=FOLDER -DOUTPUT=FILE -P
function(append_array declaration input)
  file(READ ${input} bytes HEX)
  string(REGEX REPLACE "(..)" "'\\\\x\\1'," bytes "${bytes}")
  file(APPEND ${OUTPUT} "${declaration}[] = {${bytes}0};\n")
endfunction()

file(WRITE ${OUTPUT} "#include \"server/admin/page.h\"\n")
append_array("const char openapi_json" ${SERVER}/openapi.json)
file(APPEND ${OUTPUT} "const size_t openapi_json_len = sizeof(openapi_json) - 1;\n")

file(GLOB names RELATIVE ${SERVER}/page ${SERVER}/page/*.html ${SERVER}/page/*.css ${SERVER}/page/*.js ${SERVER}/page/*.svg)
set(rows "")
foreach(name ${names})
  string(MAKE_C_IDENTIFIER ${name} array)
  append_array("static const char ${array}" ${SERVER}/page/${name})
  string(APPEND rows "{\"${name}\", {${array}, sizeof(${array}) - 1}},\n")
endforeach()
file(APPEND ${OUTPUT} "const page_file_t page_files[] = {\n${rows}{NULL, {NULL, 0}}};\n")
