/* token.h: the secrets that HTTP clients send, from a file. */
#ifndef DATACAKE_APP_TOKEN_H
#define DATACAKE_APP_TOKEN_H

#include "input/plain.h"

#define TOKEN_MAX  512u
#define TOKENS_MAX 8u

/* A server takes each of them, so that clients can change from one to the next; a client sends the first. */
typedef struct tokens {
    size_t count;
    char tokens[TOKENS_MAX][TOKEN_MAX + 1];
} tokens_t;

/* Reads a token a line; empty ones and comments (# ...) may stand between them. 0, or an error with the reason in
 * message, which never shows what the file holds. */
int tokens_read(const char *path, tokens_t *tokens, char message[PLAIN_MESSAGE_MAX]);
/* Works like tokens_read for a single token, which must have no surrounding spaces. */
int tokens_set(const char *token, tokens_t *tokens, char message[PLAIN_MESSAGE_MAX]);
/* Takes as long for a wrong token as for a right one. */
bool tokens_have(const tokens_t *tokens, const char *given);

#endif
