# The scripted tests and the generated schedules share one in-memory cluster.
add_library(raft_model OBJECT ${dir}/model/check.c ${dir}/model/cluster.c ${dir}/model/host.c)
target_link_libraries(raft_model PUBLIC cake_raft PkgConfig::CMOCKA)
foreach(program stories schedule explore)
  add_executable(raft-${program} ${dir}/model/${program}.c)
  target_link_libraries(raft-${program} PRIVATE raft_model)
  cake_add_test(raft-${program} ${dir}/model/${program}.c unit)
endforeach()
