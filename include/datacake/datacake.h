/* datacake/datacake.h: everything but the storages on databases and the simulator. */
#ifndef DATACAKE_DATACAKE_H
#define DATACAKE_DATACAKE_H

#include <datacake/backup.h>
#include <datacake/cluster.h>
#include <datacake/consistent.h>
#include <datacake/env.h>
#include <datacake/hlc.h>
#include <datacake/key.h>
#include <datacake/group.h>
#include <datacake/lock.h>
#include <datacake/node.h>
#include <datacake/orswot.h>
#include <datacake/rdb.h>
#include <datacake/redis.h>
#include <datacake/registers.h>
#include <datacake/rpc.h>
#include <datacake/segments.h>
#include <datacake/services.h>
#include <datacake/shards.h>
#include <datacake/storage.h>
#include <datacake/store.h>
#include <datacake/tasks.h>
#include <datacake/types.h>
#include <datacake/users.h>
#include <datacake/uv.h>
#include <datacake/view.h>

#endif
