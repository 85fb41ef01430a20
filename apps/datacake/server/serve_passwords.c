/* serve_passwords.c turns the ring of passwords (options/passwords.h) into cluster keys, users and ACL rules. */
#include "server/server.h"
#include "users/for_server.h"

#include <stdio.h>

bool server_front_set_password(server_front_t *front, const char *password)
{
    front->has_password = credential_derive(password, &front->credential);
    memcpy(front->password_rules, front->credential.rule, sizeof front->credential.rule);
    front->acl_sources.password_rule = front->password_rules;
    return front->has_password;
}

/* requirepass applies only to a user "default" who would otherwise need no password. */
bool server_front_has_fixed_password(const server_front_t *front)
{
    const cake__redis_acl_t without_password = {front->acl.users.text};
    cake__redis_acl_summary_t summary = {0};
    return front->has_password && without_password.text != NULL &&
           (cake__redis_check_acl(&without_password, &summary) != 0 || summary.requires_login);
}

/* Each node has hashed its own password with its own salt. A login survives only if that hash stays. */
static const char *hash_at(const server_t *server, size_t index)
{
    const password_ring_t *ring = &server->settings.ring;
    if (index >= ring->count)
        return NULL;
    const credential_t *own = server->settings.own;
    return ring_find(ring, own) == (int)index ? own->hash : ring->credentials[index].hash;
}

int server_expand_ring(server_t *server)
{
    const password_ring_t *ring = &server->settings.ring;
    server_front_t *front = server->front;
    cake_users_t *users;
    if (front->has_cluster_key) {
        for (size_t i = 0; i < ring->count; i++)
            memcpy(server->security.keys[i], ring->credentials[i].key, CAKE_CLUSTER_KEY_LEN);
        server->security.key_count = ring->count;
    }
    (void)snprintf(front->password_rules, sizeof front->password_rules, "%s%s%s", ring->credentials[0].rule,
                   ring->count > 1 ? " " : "", ring->credentials[1].rule);
    if (!front->has_default_user)
        return 0;
    const int err = cake__users_of_passwords(hash_at(server, 0), hash_at(server, 1), &users);
    if (err == 0) {
        cake_users_release(server->users);
        server->redis.users = server->users = users;
    }
    return err;
}

int server_apply_ring(server_t *server)
{
    const server_front_t *front = server->front;
    int err = server_expand_ring(server);
    if (err == 0 && front->has_cluster_key)
        err = cake_node_reload_keys(server->node, (const uint8_t(*)[CAKE_CLUSTER_KEY_LEN])server->security.keys,
                                    server->security.key_count);
    security_wipe(&server->security);
    if (err == 0 && front->has_default_user) {
        http_set_users(server->http, server->users);
        err = cake_redis_set_users(server->redis.redis, server->users);
    }
    if (err == 0 && front->acl.users.text != NULL)
        err = cake__redis_set_acl(server->redis.redis, &front->acl.users);
    return err;
}
