def display_name(name: str) -> str:
    return name.strip() or "world"
