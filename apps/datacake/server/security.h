/* security.h: cluster keys and certificates, which keep strangers away from a node and its peers. They come from flags,
 * files and the environment, and are read at the start and again on SIGHUP. Also the certificate for HTTP clients. */
#ifndef DATACAKE_APP_SECURITY_H
#define DATACAKE_APP_SECURITY_H

#include <datacake/node.h>

#include "command.h"
#include "server/http/certificate.h"
#include "common/log.h"

#define SECURITY_MESSAGE_MAX  512
#define SECURITY_KEY_TEXT_MAX (2 * CAKE_CLUSTER_KEY_LEN + 2)

typedef struct security {
    uint8_t keys[CAKE_CLUSTER_KEYS_MAX][CAKE_CLUSTER_KEY_LEN];
    size_t key_count;
    cake_tls_config_t tls; /* cert_file NULL: no certificates; the paths are those of the flags, or the next ones */
    struct {
        int file; /* 0: none */
        char path[32];
    } plain[3];                         /* in place of files that TLS can't read as they are */
    char message[SECURITY_MESSAGE_MAX]; /* after an error: what is wrong */
} security_t;

/* CAKE_EINVAL: then security->message says why. Keys come from --cluster-key, or else from the environment. */
int security_read(security_t *security, const args_t *args);
void security_wipe(security_t *security);

/* Reads keys from a text: one a line, or with commas between them. A # begins a comment, up to the end of the line. */
int security_parse_keys(security_t *security, const char *where, char *text);

/* Puts keys and certificates into the configuration, which then points into security until the node has started. */
void security_configure(const security_t *security, cake_node_config_t *config);
/* Reads everything again, gives it to the node, and logs the result. Returns false if the old certificates stay. */
bool security_reload(cake_node_t *node, const args_t *args, const log_t *log);
/* Like security_read, for --http-cert and --http-key. */
int security_read_http(security_t *security, const args_t *args, SSL_CTX **out);
/* Logs which certificates end within CERTIFICATE_DAYS, or have ended. */
void security_warn_of_ends(const args_t *args, const log_t *log);
/* Logs which files with keys or the token can be read by others. */
void security_warn(const args_t *args, const log_t *log);

/* Writes a line with a new random key. Returns false, and sets errno, if the system has no random bytes. */
bool security_generate_key(char out[SECURITY_KEY_TEXT_MAX]);

#endif
