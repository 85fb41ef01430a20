/* settings_file.h reads and writes a node's copy of the cluster settings. The file has one line of JSON, and is
 * readable only by its owner:
 *
 *   {"format":1,"revision":117879400,"values":{"backup-keep":"30"},"key":"BASE64"}
 *
 * The optional key belongs to the server, which decrypts the passwords among the values with it. */
#ifndef CAKE_DATADIR_SETTINGS_FILE_H
#define CAKE_DATADIR_SETTINGS_FILE_H

#include "cluster/for_server.h"

#define CAKE__DATADIR_SETTINGS  "settings"
#define CAKE__SETTINGS_KEY_TEXT 64u

/* Passes the copy to fn, and sets `key`, which is empty if the file has none. The body is a JSON object whose members
 * are strings. Returns the result of fn, CAKE_ENOTFOUND, CAKE_ECORRUPT, CAKE_EIO or CAKE_ENOMEM. */
int cake__settings_file_read(const char *dir, char key[CAKE__SETTINGS_KEY_TEXT], cake__settings_copy_fn fn, void *arg);
/* Replaces the file durably, unless it has these contents already. The key may be empty. Returns 0 or an error. */
int cake__settings_file_write(const char *dir, cake__settings_copy_t copy, const char *key);

#endif
