#!/bin/sh
# The Redis port uses a decimal point in a program whose locale has a decimal comma. Usage: locale_test.sh BIN_DIR
# ctest: no-asan no-tsan: the C library does not free its search path for locales
set -eu
if [ ! -f /usr/share/i18n/locales/de_DE ]; then
    echo "skipped: the package locales is not installed"
    exit 0
fi
LOCPATH=$(mktemp -d)
trap 'rm -rf "$LOCPATH"' EXIT
localedef -i de_DE -f ISO-8859-1 "$LOCPATH/de_DE"
export LOCPATH LC_ALL=de_DE
[ "$(locale decimal_point)" = , ]
CAKE_TEST_ONLY=numbers_do_not_follow_the_locale "$1/../resp-script"
