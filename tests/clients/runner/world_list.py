"""The world of each file of scenarios/."""

import routes
import worlds

WORLDS = {
    "alone": worlds.Alone,
    "clusters": routes.TwoClusters,
    "cut": routes.Partitioned,
    "faults": worlds.ThreeStores,
    "forwarding": worlds.Forwarding,
    "lost": worlds.LostRange,
    "overloaded": worlds.Overloaded,
    "proxied": worlds.Proxied,
    "routes": routes.Balanced,
    "scripted": worlds.Scripted,
    "secure": worlds.Secure,
    "spread": routes.Growing,
}
# These have thousands of calls, or hundreds of clients.
HEAVY = {"cut", "lost", "spread"}
