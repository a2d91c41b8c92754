"""Converts a temperature reading to Fahrenheit."""


def main(args: dict[str, float]) -> dict[str, int]:
    fahrenheit = round(args["celsius"] * 9 / 5 + 32)
    print(f"{fahrenheit} F")
    return {"fahrenheit": fahrenheit}
