"""Prices an order. `items` comes from the previous step and `prices` from the package."""


def main(args: dict[str, dict[str, int]]) -> dict[str, int]:
    items, prices = args["items"], args["prices"]
    return {
        "count": sum(items.values()),
        "cents": sum(prices[name] * quantity for name, quantity in items.items()),
    }
