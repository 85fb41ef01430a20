#include "server/http_diagnosis.h"

httpd_next_t diagnosis_get(request_t *request)
{
    return request_error(request, CAKE_EUNAVAILABLE, "PLACEHOLDER");
}
