import os

from fastapi import FastAPI
from names import display_name

app = FastAPI()


@app.get("/")
def greet(name: str = "") -> dict[str, str]:
    return {"greeting": f"{os.environ['SALUTATION']}, {display_name(name)}!"}
