from lib.names import display_name


def main(args: dict[str, str]) -> dict[str, object]:
    """Gets the inputs from manifest.yaml and the caller's arguments. Over HTTP, `body` becomes the response."""
    name = display_name(args.get("name"))
    print(f"greeting {name}")
    return {"body": {"greeting": f"{args['salutation']}, {name}!"}}
