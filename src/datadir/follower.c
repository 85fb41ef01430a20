/* follower.c implements follower.h. */
#include "datadir/follower.h"

#include "datadir/json.h"
#include "datadir/settings/for_server.h"
#include "node/node.h"
#include "resp/server/for_server.h"

#define RETRY_MS 1000u

int cake__owned_settings_set(cake__settings_copy_t copy, void *arg)
{
    cake__owned_settings_t *owned = arg;
    const cake_slice_t body = copy.revision == 0 ? cake__slice_str("{}") : copy.body;
    cake__buf_free(&owned->body);
    cake__buf_init(&owned->body, cake__alloc_or_default(NULL));
    cake__put_bytes(&owned->body, body.data, body.len);
    owned->revision = copy.revision;
    return owned->body.err;
}

static cake__settings_copy_t next_copy(const cake__settings_follower_t *follower)
{
    return (cake__settings_copy_t){follower->next.revision, cake__buf_slice(&follower->next.body)};
}

/* ---- On the lane ------------------------------------------------------------------------------------------------- */

/* A later version may allow more values. Such a value must not hold up the other settings. */
static int read_value(const char *const *columns, void *arg)
{
    cake__settings_follower_t *follower = arg;
    char rule[CAKE__FLAG_RULE_TEXT];
    if (columns[0] == NULL || columns[1] == NULL)
        return CAKE_ECORRUPT;
    const cake__flag_t *flag = cake__flag_find(columns[0]);
    if (cake__flag_is_option(flag) && !cake__flag_read_option(flag, columns[1], &follower->options, rule))
        cake__log(follower->log, CAKE_LOG_WARN, "this node ignores the cluster setting %s, because it must be %s",
                  flag->name, rule);
    return 0;
}

static int read_options(cake__settings_follower_t *follower)
{
    follower->options = follower->configured;
    return cake__json_query("SELECT key, value FROM json_each(?1)", next_copy(follower).body, read_value, follower);
}

/* The file comes before the options, so that no restart takes back what the node has done. */
static void store_next(void *arg)
{
    cake__settings_follower_t *follower = arg;
    follower->err = read_options(follower);
    if (follower->err == 0 && follower->dir != NULL)
        follower->err = cake__settings_file_write(follower->dir, next_copy(follower), follower->key);
}

/* ---- On the event loop ------------------------------------------------------------------------------------------- */

static int apply_options(cake__settings_follower_t *follower)
{
    const int err = cake__cluster_set_options(follower->node, follower->options);
    follower->port_limits = follower->options.port;
#ifdef CAKE__HAS_REDIS
    cake__redis_follow_limits(follower->node);
#endif
    return err;
}

static void end_attempt(cake__settings_follower_t *follower, int err)
{
    if (err == 0)
        cake__log(follower->log, CAKE_LOG_INFO, "applied revision %llu of the cluster's settings",
                  (unsigned long long)follower->next.revision);
    else if (!follower->has_failed)
        cake__log(follower->log, CAKE_LOG_WARN, "cannot store and apply the newest settings: %s", cake_strerror(err));
    follower->has_failed = err != 0;
    if (err != 0 || follower->is_due)
        cake__timer_arm_ms(follower->node->env, &follower->timer, err != 0 ? RETRY_MS : 0);
}

static void on_stored(void *arg)
{
    cake__settings_follower_t *follower = arg;
    follower->is_working = false;
    if (follower->stopped != NULL)
        return;
    int err = follower->err != 0 ? follower->err : apply_options(follower);
    if (err == 0)
        err = cake__cluster_settings_confirm(follower->replica, follower->next.revision);
    end_attempt(follower, err);
}

static void on_timer(void *arg)
{
    cake__settings_follower_t *follower = arg;
    cake_env_t *env = follower->node->env;
    CAKE_ASSERT(!follower->is_working && follower->stopped == NULL);
    follower->is_due = false;
    int err = follower->lane != NULL ? 0 : env->ops->lane_open(env, "settings", &follower->lane);
    if (err == 0)
        err = cake__cluster_settings_read(follower->replica, cake__owned_settings_set, &follower->next);
    if (err != 0) {
        end_attempt(follower, err);
        return;
    }
    follower->is_working = true;
    follower->work = (cake_work_t){.run = store_next, .done = on_stored, .arg = follower};
    env->ops->lane_submit(follower->lane, &follower->work);
}

static void on_changed(void *arg)
{
    cake__settings_follower_t *follower = arg;
    follower->is_due = true;
    if (!follower->is_working)
        cake__timer_arm_ms(follower->node->env, &follower->timer, 0);
}

/* ---- Starting and stopping --------------------------------------------------------------------------------------- */

static int start_extension(cake_node_t *node, void *arg)
{
    cake__settings_follower_t *follower = arg;
    const int err =
        cake__cluster_settings_open(follower->store, next_copy(follower), on_changed, follower, &follower->replica);
    return err != 0 ? err : cake__cluster_settings_confirm(follower->replica, follower->next.revision);
}

static void finish_stop(void *arg)
{
    cake__settings_follower_t *follower = arg;
    cake__cluster_settings_free(follower->replica);
    cake__buf_free(&follower->next.body);
    explicit_bzero(follower->key, sizeof follower->key);
    follower->stopped(follower->stopped_arg);
}

static void stop_extension(cake_node_t *node, void *arg, cake_event_fn stopped, void *stopped_arg)
{
    cake__settings_follower_t *follower = arg;
    follower->stopped = stopped;
    follower->stopped_arg = stopped_arg;
    node->env->ops->timer_cancel(node->env, &follower->timer);
    cake__cluster_settings_stop(follower->replica);
    if (follower->lane != NULL)
        node->env->ops->lane_close(follower->lane, finish_stop, follower);
    else
        finish_stop(follower);
}

int cake__settings_follower_start(cake__settings_follower_t *follower)
{
    static const cake_extension_t extension = {CAKE__SETTINGS_FOLLOWER, start_extension, stop_extension};
    follower->timer = CAKE_TIMER_INIT(on_timer, follower);
    int err = cake__cluster_get_options(follower->node, &follower->configured);
    if (err == 0 && follower->dir != NULL)
        err = cake__settings_file_read(follower->dir, follower->key, cake__owned_settings_set, &follower->next);
    err = err == CAKE_ENOTFOUND ? 0 : err;
    if (err == 0 && follower->next.revision != 0 && (err = read_options(follower)) == 0)
        err = cake__cluster_set_options(follower->node, follower->options);
    follower->port_limits = follower->options.port;
    if (err == 0)
        err = cake_node_add_extension(follower->node, &extension, follower);
    if (err != 0)
        cake__buf_free(&follower->next.body);
    return err;
}
