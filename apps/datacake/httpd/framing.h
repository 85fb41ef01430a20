/* framing.h gives llhttp and its unmaintained predecessor http-parser one interface. The build defines HAVE_LLHTTP if
 * the system has llhttp. The callbacks, the struct members and the HPE_ codes that parser.c uses are common to both. */
#ifndef DATACAKE_APP_HTTPD_FRAMING_H
#define DATACAKE_APP_HTTPD_FRAMING_H

#include <stddef.h>

#ifdef HAVE_LLHTTP
#include <llhttp.h>
typedef llhttp_t framing_t;
typedef llhttp_settings_t framing_callbacks_t;
#else
#include <http_parser.h>
typedef http_parser framing_t;
typedef http_parser_settings framing_callbacks_t;
#endif

/* Prepares for a new request. The callbacks must outlive the request. */
static inline void framing_init(framing_t *framing, const framing_callbacks_t *callbacks)
{
#ifdef HAVE_LLHTTP
    llhttp_init(framing, HTTP_REQUEST, callbacks);
#else
    http_parser_init(framing, HTTP_REQUEST);
#endif
}

/* Parses up to *len bytes and returns an HPE_ code. With HPE_PAUSED, *len becomes the number of bytes consumed. */
static inline int framing_execute(framing_t *framing, const framing_callbacks_t *callbacks, const char *data,
                                  size_t *len)
{
#ifdef HAVE_LLHTTP
    llhttp_errno_t err = llhttp_execute(framing, data, *len);
    if (err == HPE_PAUSED)
        *len = (size_t)(llhttp_get_error_pos(framing) - data);
    return (int)err;
#else
    *len = http_parser_execute(framing, callbacks, data, *len);
    return (int)HTTP_PARSER_ERRNO(framing);
#endif
}

/* A callback returns the result of this function to make framing_execute return HPE_PAUSED. */
static inline int framing_pause(framing_t *framing)
{
#ifdef HAVE_LLHTTP
    return HPE_PAUSED;
#else
    http_parser_pause(framing, 1);
    return 0;
#endif
}

#endif
