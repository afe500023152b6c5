"""The world of each file of scenarios/."""

import names
import old
import retention
import routes
import worlds

WORLDS = {
    "alone": worlds.Alone,
    "clusters": routes.TwoClusters,
    "cut": routes.Partitioned,
    "faults": worlds.ThreeStores,
    "forwarding": worlds.Forwarding,
    "lost": worlds.LostRange,
    "names": names.Named,
    "moving": routes.Moving,
    "old": old.OldStore,
    "overloaded": worlds.Overloaded,
    "proxied": worlds.Proxied,
    "retention": retention.ShortRetention,
    "routes": routes.Balanced,
    "scripted": worlds.Scripted,
    "secure": worlds.Secure,
    "spread": routes.Growing,
}
# These have thousands of calls or hundreds of clients, or they keep starting stores.
HEAVY = {"cut", "lost", "moving", "names", "spread"}
# These only wait for a long time, and have no short timeouts.
PATIENT = {"retention"}
