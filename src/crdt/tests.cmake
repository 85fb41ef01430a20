# The random-schedule checker.
file(GLOB model CONFIGURE_DEPENDS ${dir}/model/*.c)
add_executable(crdt-schedule ${model})
target_link_libraries(crdt-schedule PRIVATE cake_crdt)
cake_add_test(crdt-schedule ${dir}/model/main.c unit)
