#include "diagnosis/survey.h"

#include "common/json_fields.h"

#include <stdlib.h>

void survey_free(survey_t *survey)
{
    for (size_t i = 0; i < survey->count; i++)
        json_decref(survey->nodes[i].report);
    free(survey->nodes);
}

const json_t *survey_hidden_keys(const survey_node_t *node, unsigned db)
{
    const json_t *list = json_object_get(survey_section(node, "modes"), "hidden");
    for (size_t i = 0; i < json_array_size(list); i++) {
        if (number_of(json_array_get(list, i), "db") == db)
            return json_array_get(list, i);
    }
    return NULL;
}
