"""The choice of a store: endpoints, health checks, failover and failback.

"Choosing a store" in docs/clients/your-own.md has the rules, which all thin clients follow.
"""
