"""A deployment uploads the files and installs the packages that a function imports."""


def display_name(name: object) -> str:
    return str(name or "").strip() or "world"
