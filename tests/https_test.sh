#!/bin/sh
# Runs those cases of http_test.py over HTTPS in which TLS can matter: large bodies, streams, interim responses and the
# end of a connection. The other cases run the same code with and without TLS. Usage: https_test.sh BIN_DIR [NAME...]
[ $# -gt 1 ] || set -- "$1" large_values_do_not_end_a_watch a_body_is_invited_unless_it_is_refused \
    a_body_of_unclear_length_ends_the_connection a_stream_for_an_old_client_ends_with_the_connection \
    an_old_client_sees_that_a_stream_broke_off many_requests_at_once_keep_nobody_else_waiting \
    uploads_that_are_given_up_hold_no_memory
DATACAKE_TEST_HTTPS=1 exec python3 "$(dirname "$0")/http_test.py" "$@"
