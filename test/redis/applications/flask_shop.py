"""A Flask test app, configured by the how-to snippet in EXAMPLE."""

import os

import waitress
from flask import Flask, session

app = Flask(__name__)
exec(os.environ["EXAMPLE"], {"app": app})


@app.get("/login/<user>")
def login(user):
    session["user"] = user
    return ""


@app.get("/name")
def name():
    return session.get("user", "nobody")


@app.get("/visit")
def visit():
    session["visits"] = session.get("visits", 0) + 1
    return f"{session.get('user')} {session['visits']}"


@app.get("/logout")
def logout():
    session.clear()
    return ""


waitress.serve(app, host="127.0.0.1", port=os.environ["PORT"], threads=32, connection_limit=500)
