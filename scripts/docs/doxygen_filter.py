#!/usr/bin/env python3
"""Prints a public header with its plain C comments converted to Doxygen comments. Usage: doxygen_filter.py HEADER

The first comment describes the file. A comment on its own lines describes the next declaration, and a comment at the
end of a line describes that line. Indented lines are examples or tables, so they keep their layout."""
import itertools
import pathlib
import re
import sys
import textwrap

STRING_OR_COMMENT = re.compile(r'"(?:[^"\\\n]|\\.)*"|/\*(.*?)\*/', re.DOTALL)


def format_comment(body: str) -> str:
    lines = [re.sub(r"^\s*\*? ?", "", line).rstrip() for line in body.split("\n")]
    parts = []
    for paragraph in "\n".join(lines).strip().split("\n\n"):
        is_list = re.search(r"^ *- ", paragraph, re.MULTILINE) is not None
        for is_indented, group in itertools.groupby(paragraph.split("\n"), lambda line: line.startswith(" ")):
            text = "\n".join(group)
            if is_indented and not is_list:
                parts.append(f"@verbatim\n{textwrap.dedent(text)}\n@endverbatim")
            else:
                parts.append(re.sub(r"([\\@<>&#%$])", r"\\\1", text))
        parts.append("")
    return "\n".join(parts)


def convert(match: re.Match[str]) -> str:
    body, header = match[1], match.string
    if body is None:
        return match[0]
    before = header[header.rfind("\n", 0, match.start()) + 1:match.start()].strip()
    after = header[match.end():].partition("\n")[0].strip()
    if match.start() == 0:
        summary = re.sub(r"^ datacake/\w+\.h: (.)", lambda first: first[1].upper(), body)
        return f"/** @file\n{format_comment(summary)} */"
    if body.startswith(" ----") or after or before.startswith(("#if", "#else", "#endif", "#include")):
        return ""  # Section rules, and comments within a declaration or a directive, describe no declaration.
    if before:
        return f"/**< {format_comment(body).strip()} */"
    return f"/**\n{format_comment(body)} */"


if __name__ == "__main__":
    sys.stdout.write(STRING_OR_COMMENT.sub(convert, pathlib.Path(sys.argv[1]).read_text()))
