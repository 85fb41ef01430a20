/* author.c implements author.h. */
#include "common/author.h"

json_t *author_create(cake_node_t *node)
{
    char uuid[CAKE_UUID_TEXT_MAX];
    return json_pack("{s:i,s:s,s:s*}", "id", (int)cake_node_id(node), "cluster_id", cake_node_cluster_id(node),
                     "cluster_uuid", cake_node_cluster_uuid(node, uuid) == 0 ? uuid : NULL);
}

bool author_is(const json_t *author, long long node_id, const json_t *asker)
{
    const json_t *uuid = json_object_get(author, "cluster_uuid"), *asker_uuid = json_object_get(asker, "cluster_uuid");
    return json_integer_value(json_object_get(author, "id")) == node_id &&
           json_equal(json_object_get(author, "cluster_id"), json_object_get(asker, "cluster_id")) &&
           (uuid == NULL || asker_uuid == NULL || json_equal(uuid, asker_uuid));
}
