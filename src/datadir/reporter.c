/* reporter.c implements reporter.h. */
#include "datadir/reporter.h"

#include "datadir/datadir.h"

#include <stdarg.h>
#include <stdio.h>

int cake__report(const cake__reporter_t *reporter, int err, const char *format, ...)
{
    char message[3 * CAKE__DATADIR_PATH_MAX];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(message, sizeof message, format, arguments);
    va_end(arguments);
    reporter->on_error(message, reporter->arg);
    return err;
}

int cake__check_canceled(const cake__reporter_t *reporter)
{
    if (reporter->is_canceled == NULL || !reporter->is_canceled(reporter->arg))
        return 0;
    return cake__report(reporter, CAKE_ECANCELED, "the backup or restore was canceled");
}
