/* scratch_test.h runs a test in a temporary directory. */
#ifndef CAKE_DATADIR_SCRATCH_TEST_H
#define CAKE_DATADIR_SCRATCH_TEST_H

#include "datadir/datadir.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

static inline int enter_scratch(void **state)
{
    char *dir = *state = strdup("/tmp/datacake-instance-XXXXXX");
    return dir != NULL && mkdtemp(dir) != NULL ? chdir(dir) : -1;
}

static inline int remove_scratch(void **state)
{
    cake__datadir_remove_tree(*state);
    free(*state);
    return 0;
}

#define IN_SCRATCH(test) cmocka_unit_test_setup_teardown(test, enter_scratch, remove_scratch)

#endif
