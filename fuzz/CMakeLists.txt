# Each NAME.c is a fuzz target, which defines LLVMFuzzerTestOneInput. corpus/NAME/ has its inputs. Two presets build it:
#
#   clang   links libFuzzer, which searches for new inputs:  build/clang/bin/fuzz-NAME NEW_DIR fuzz/corpus/NAME
#   asan    links replay/main.c, and runs the corpus and fixed mutations as the test fuzz-NAME:  build/asan/bin/replay-NAME

# A replay should take about a second, so the slower targets run fewer mutations.
set(default_mutations 20000)
set(acl_rules_mutations 10000)
set(backup_files_mutations 2000)
set(consistent_messages_mutations 800)
set(consistent_wire_mutations 10000)
set(gossip_frame_mutations 1500)
set(input_mutations 800)
set(rpc_channel_mutations 10000)
set(rpc_tls_mutations 200)
set(s3_response_mutations 8000)
set(segments_mutations 800)
set(shard_commands_mutations 5000)
set(shard_replies_mutations 4000)
set(shard_service_mutations 1000)
set(stored_state_mutations 1500)
set(user_text_mutations 10000)
set(watch_position_mutations 3000)

file(GLOB sources CONFIGURE_DEPENDS *.c)
add_custom_target(fuzzers)
foreach(source ${sources})
  get_filename_component(stem ${source} NAME_WE)
  add_executable(fuzz-${stem} ${source})
  target_link_libraries(fuzz-${stem} PRIVATE cake_all)
  # The entry point has a fixed name and no header.
  set_source_files_properties(${source} PROPERTIES COMPILE_OPTIONS -Wno-missing-prototypes)
  add_dependencies(fuzzers fuzz-${stem})
  if(CAKE_FUZZ)
    target_link_options(fuzz-${stem} PRIVATE -fsanitize=fuzzer)
    continue()
  endif()
  if(NOT DEFINED ${stem}_mutations)
    set(${stem}_mutations ${default_mutations})
  endif()
  target_sources(fuzz-${stem} PRIVATE replay/main.c)
  target_compile_definitions(fuzz-${stem} PRIVATE TARGET="${stem}" MUTATIONS=${${stem}_mutations}
                                                  CORPUS="${CMAKE_CURRENT_SOURCE_DIR}/corpus/${stem}")
  set_target_properties(fuzz-${stem} PROPERTIES OUTPUT_NAME replay-${stem})
  cake_add_test(fuzz-${stem} ${source} "unit;sim")
endforeach()
foreach(stem backup_files http_request input migration redis_conf s3_response user_text)
  target_link_libraries(fuzz-${stem} PRIVATE datacake_app)
endforeach()
target_link_libraries(fuzz-consistent_messages PRIVATE PkgConfig::CMOCKA) # The cluster is that of the unit tests.

# These targets replace a function of the product with their own __wrap_FUNCTION.
target_link_options(fuzz-consistent_messages PRIVATE LINKER:--wrap=cake__executor_submit_parts)
target_link_options(fuzz-redis_conf PRIVATE LINKER:--wrap=plain_read_file,--wrap=glob)
target_link_options(fuzz-s3_response PRIVATE LINKER:--wrap=curl_easy_setopt,--wrap=curl_easy_getinfo,--wrap=curl_easy_perform)
target_link_options(fuzz-shard_replies PRIVATE LINKER:--wrap=cake__forwarded_reply,--wrap=cake__end_request)
if(NOT CAKE_FUZZ)
  return()
endif()

# Optimizing instrumented code doubles the time to compile it. The fuzzers run only the parsers of the following
# targets, so their other files are not optimized.
set(parsers "/(protocol|acl|encoding|dataset|common|httpd|input)/[^/]*$|(wire|/state_checksum|/item)\\.c$")
foreach(target cake_simenv cake_storage cake_disk cake_sqlite cake_lmdb cake_node cake_store cake_types cake_register
               cake_group cake_resp cake_sim cake_http datacake_app)
  get_target_property(others ${target} SOURCES)
  list(FILTER others EXCLUDE REGEX "${parsers}")
  set_source_files_properties(${others} TARGET_DIRECTORY ${target} PROPERTIES COMPILE_OPTIONS -O0)
endforeach()
