"""Live scores with FastAPI and the asyncio client: DYNAMOKV_ENDPOINTS=http://127.0.0.1:8081 uvicorn scores:app"""

from contextlib import asynccontextmanager

from dynamokv import AsyncDynamoClient
from fastapi import FastAPI
from fastapi.responses import StreamingResponse


@asynccontextmanager
async def lifespan(app: FastAPI):
    # A client belongs to one event loop, and each test starts the application in a new one.
    async with AsyncDynamoClient.from_binding() as client:
        app.state.scores = client.bucket("scores")
        yield


app = FastAPI(lifespan=lifespan)


@app.get("/games/{game}")
async def show_score(game: str):
    return (await app.state.scores.get(game)).value or 0


@app.post("/games/{game}/goals")
async def add_goal(game: str):
    return (await app.state.scores.update(game, lambda goals: (goals or 0) + 1)).value


@app.get("/games/{game}/live")
async def follow_score(game: str):
    events = (f"data: {entry.value or 0}\n\n" async for entry in app.state.scores.watch(game))
    return StreamingResponse(events, media_type="text/event-stream")
