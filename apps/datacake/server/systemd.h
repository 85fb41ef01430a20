/* systemd.h reports the state of the server to a service manager, with the protocol of sd_notify(3). */
#ifndef DATACAKE_APP_SERVER_SYSTEMD_H
#define DATACAKE_APP_SERVER_SYSTEMD_H

/* Sends assignments such as "READY=1" to the socket that $NOTIFY_SOCKET names. The function does nothing without that
 * variable, and waits for at most a second. */
void systemd_notify(const char *format, ...) __attribute__((format(printf, 1, 2)));

#endif
