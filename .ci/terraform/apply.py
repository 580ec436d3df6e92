"""apply.py VARIABLES_AS_JSON ADDRESS,...: prints the machines' user-data and the connection string as JSON."""

import json
import sys

from test_vultr import Deployment


def main(variables: str, addresses: str) -> None:
    labels = {f"shop-{number:02}": address for number, address in enumerate(addresses.split(","), 1)}
    deployment = Deployment()
    try:
        deployment.start(addresses=labels)
        deployment.apply(**{"package": None} | json.loads(variables))
        user_data = [deployment.machines()[label]["user_data"] for label in labels]
        print(json.dumps({"user_data": user_data, "connection_string": deployment.connection_string()}))
    finally:
        deployment.doCleanups()


if __name__ == "__main__":
    main(*sys.argv[1:])
