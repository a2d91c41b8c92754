"""Converts a temperature reading to Fahrenheit."""


def main(args: dict[str, float]) -> dict[str, int]:
    return {"fahrenheit": round(args["celsius"] * 9 / 5 + 32)}
