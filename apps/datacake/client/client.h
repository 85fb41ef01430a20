/* client.h: a small HTTP/1.1 client for the commands that talk to a node. It has one connection, which is kept alive,
 * and its calls block. Each thread needs a client of its own. */
#ifndef DATACAKE_APP_CLIENT_H
#define DATACAKE_APP_CLIENT_H

#include "command.h"
#include "common/text.h"

#define CLIENT_HEADERS_MAX (64u << 10)
#define CLIENT_BODY_MAX    (UINT64_C(1) << 30) /* of an answer, unless it is taken piece by piece */
#define CLIENT_TIMEOUT_MS  60000u              /* for so long no byte may come */
#define CLIENT_ENVIRONMENT "DATACAKE_HTTP"

typedef struct client client_t;

/* Takes the next piece of a body. Return 0 to go on. */
typedef int (*client_body_fn)(void *arg, const char *data, size_t len);

typedef struct response {
    int status;
    char stamp[64];   /* X-Datacake-Timestamp, or empty */
    uint64_t version; /* the ETag of a register, or 0 */
    uint64_t ttl_s;   /* X-Datacake-TTL, or 0 */
    uint64_t length;  /* This is the Content-Length, or 0. It is set before a body_fn is called. */
    text_t body;      /* empty when a body_fn took it */
} response_t;

/* url: "http://host:port", "https://host:port" or "host:port", which means http. authorization, the value of that
 * header, may be NULL. ca_file too: then https trusts the authorities of the system. The first request connects.
 * CAKE_EPARSE, CAKE_EINVAL (no authority in ca_file), CAKE_ENOMEM. */
int client_open(const char *url, const char *authorization, const char *ca_file, client_t **out);
void client_close(client_t *client);
const char *client_url(const client_t *client);
/* For the requests from now on. lines: more headers, each with its \r\n; they are not copied, and may be NULL. */
void client_set_headers(client_t *client, const char *lines);
void client_set_timeout(client_t *client, uint64_t ms); /* in place of CLIENT_TIMEOUT_MS; not 0 */

/* Makes a request. Returns 0 if there is an answer, whatever its status; CAKE_ECONNECTION, CAKE_ETIMEDOUT, CAKE_EPARSE
 * (not HTTP), CAKE_ETOOBIG, or what `take` returned. Only bodies of answers with status 200 go to `take`. If an older
 * connection ends before any byte of the answer, the request is made once more. Call response_free in any case. */
int client_request(client_t *client, const char *method, const char *path, const void *body, size_t len,
                   client_body_fn take, void *arg, response_t *response);
void response_free(response_t *response);
const char *client_message(const client_t *client); /* of the last failure: "Connection refused" */
unsigned client_unanswered(const client_t *client); /* how often the last request was sent, and got no whole answer */

/* ---- for commands ------------------------------------------------------------------------------------------------ */
#define CLIENT_FLAGS                                                                                                   \
    {"http", "URL",                                                                                                    \
     "Sets the address of the node's HTTP API, as http://HOST:PORT or https://HOST:PORT. Default: $DATACAKE_HTTP if "  \
     "it is set, otherwise http://127.0.0.1:8001."},                                                                   \
        {"http-ca", "FILE",                                                                                            \
         "Verifies the node's HTTPS certificate with the CA certificates in this file. Default: $DATACAKE_HTTP_CA if " \
         "it is set, otherwise the system's CA certificates."},                                                        \
        {"http-user", "NAME", "Logs in as this user. Default: $DATACAKE_HTTP_USER."},                                  \
        {"http-password", "FILE",                                                                                      \
         "Reads the user's password from this file. Default: the file named by $DATACAKE_HTTP_PASSWORD."},             \
    {                                                                                                                  \
        "http-token", "FILE",                                                                                          \
            "Authenticates with the token in this file. Default: the file named by $DATACAKE_HTTP_TOKEN."              \
    }

#define TTL_FLAG                                                                                                       \
    {                                                                                                                  \
        "ttl", "TIME", "Sets a TTL, in seconds or with a unit (30m, 12h, 7d). Default: no expiry."                     \
    }

/* Adds standard input to value. what: "a document", for which it may be too large. As args_number */
int client_read_stdin(const args_t *args, const char *what, text_t *value);
int client_ttl(const args_t *args, uint64_t *seconds); /* 0: it was not given. As args_number */

/* Opens a client as CLIENT_FLAGS say. Returns 0, or prints what is wrong and returns the exit
 * status. */
int client_from_args(const args_t *args, client_t **out);
/* The same, but for the node at url. */
int client_to(const args_t *args, const char *url, client_t **out);
/* Works like client_to, but the client of a patient command waits for its responses without a time limit. */
int client_for_command(const args_t *args, const char *url, client_t **out);
/* For commands that make one request: does it with such a client. Returns 0 if the answer has status 200; otherwise
 * prints what is wrong and returns the exit status. take may be client_print. Call response_free in any case. */
int client_ask(const args_t *args, const char *method, const text_t *path, const text_t *body, client_body_fn take,
               void *arg, response_t *response);
int client_print(void *arg, const char *data, size_t len); /* on standard output */
/* Prints why a request failed, and returns the exit status for it. err: what client_request returned. */
int client_fail(const args_t *args, const client_t *client, int err, const response_t *response);
/* Returns the exit status for an answer; message: what the node says of it. */
int client_explain(const response_t *response, char *message, size_t size);

#endif
