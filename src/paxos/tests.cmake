# Random schedules, and every interleaving of small cases.
file(GLOB model CONFIGURE_DEPENDS ${dir}/model/*.c)
add_executable(paxos-schedule ${model})
target_link_libraries(paxos-schedule PRIVATE cake_paxos)
cake_add_test(paxos-schedule ${dir}/model/main.c unit)
