"""Tests scores.py: dynamokv local run -- pytest"""

from uuid import uuid4

import pytest
from fastapi.testclient import TestClient
from scores import app


@pytest.fixture
def web():
    with TestClient(app) as client:  # `with` runs the lifespan
        yield client


def test_a_game_starts_without_goals(web):
    assert web.get(f"/games/{uuid4()}").json() == 0


def test_counts_goals(web):
    game = f"/games/{uuid4()}"
    web.post(f"{game}/goals")
    web.post(f"{game}/goals")
    assert web.get(game).json() == 2
