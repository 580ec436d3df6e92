"""A stand-in for the Vultr provider, which serves Terraform's plugin protocol on loopback.

It has the attributes that the module uses. Which of them are computed, and which force a
replacement, follows vultr/terraform-provider-vultr 2.32.0. As there, user_data is not sensitive.
"""

import itertools
import json
import os
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

import grpc
from tf.gen import tfplugin_pb2 as pb
from tf.gen import tfplugin_pb2_grpc as rpc
from tf.types import Unknown
from tf.utils import read_dynamic_value, to_dynamic_value


class Attribute(NamedTuple):
    type: str | list[str] = "string"
    computed: bool = False
    force_new: bool = False


RESOURCES = {
    "vultr_instance": {
        "id": Attribute(computed=True),
        "label": Attribute(computed=True),
        "hostname": Attribute(computed=True, force_new=True),
        "region": Attribute(force_new=True),
        "plan": Attribute(),
        "os_id": Attribute("number", computed=True, force_new=True),
        "snapshot_id": Attribute(computed=True, force_new=True),
        "reserved_ip_id": Attribute(computed=True, force_new=True),
        "firewall_group_id": Attribute(computed=True),
        "ssh_key_ids": Attribute(["list", "string"], force_new=True),
        "user_data": Attribute(computed=True, force_new=True),
        "backups": Attribute(),
        "enable_ipv6": Attribute("bool"),
    },
    "vultr_reserved_ip": {
        "id": Attribute(computed=True),
        "region": Attribute(force_new=True),
        "ip_type": Attribute(force_new=True),
        "label": Attribute(),
        "subnet": Attribute(computed=True),
    },
    "vultr_firewall_group": {"id": Attribute(computed=True), "description": Attribute()},
    "vultr_firewall_rule": {
        "id": Attribute(computed=True),
        "firewall_group_id": Attribute(force_new=True),
        "protocol": Attribute(force_new=True),
        "ip_type": Attribute(force_new=True),
        "subnet": Attribute(force_new=True),
        "subnet_size": Attribute("number", force_new=True),
        "port": Attribute(force_new=True),
        "notes": Attribute(force_new=True),
    },
}
DEBIAN_12, DEBIAN_13 = 2136, 2625
IMAGES = {"Debian 12 x64 (bookworm)": DEBIAN_12, "Debian 13 x64 (trixie)": DEBIAN_13}


def block(attributes: dict[str, Attribute]) -> pb.Schema.Block:
    return pb.Schema.Block(
        attributes=[
            pb.Schema.Attribute(name=name, type=json.dumps(it.type).encode(), optional=True, computed=it.computed)
            for name, it in attributes.items()
        ]
    )


class FakeVultr(rpc.ProviderServicer):
    """One account. `objects` holds everything that exists in it, by ID. Reserved IPs come from `addresses`, by label."""

    def __init__(self, addresses: dict[str, str] | None = None) -> None:
        self._addresses = addresses or {}
        self.objects: dict[str, dict[str, Any]] = {}
        self._numbers = itertools.count(1)
        self._server = grpc.server(ThreadPoolExecutor(1))
        rpc.add_ProviderServicer_to_server(self, self._server)
        self._port = self._server.add_insecure_port("127.0.0.1:0")
        self._server.start()

    def stop(self) -> None:
        self._server.stop(None)

    def reattach(self) -> str:
        """The value for TF_REATTACH_PROVIDERS."""
        address = {"Network": "tcp", "String": f"127.0.0.1:{self._port}"}
        plugin = {"Protocol": "grpc", "ProtocolVersion": 6, "Pid": os.getpid(), "Test": True, "Addr": address}
        return json.dumps({"vultr/vultr": plugin})

    def GetProviderSchema(self, request: Any, context: object) -> pb.GetProviderSchema.Response:
        image = block({"id": Attribute(computed=True)})
        filters = block({"name": Attribute(), "values": Attribute(["list", "string"])})
        image.block_types.add(type_name="filter", block=filters, nesting=pb.Schema.NestedBlock.SET)
        return pb.GetProviderSchema.Response(
            provider=pb.Schema(block=block({})),
            resource_schemas={name: pb.Schema(block=block(it)) for name, it in RESOURCES.items()},
            data_source_schemas={"vultr_os": pb.Schema(block=image)},
        )

    def ValidateProviderConfig(self, request: Any, context: object) -> pb.ValidateProviderConfig.Response:
        return pb.ValidateProviderConfig.Response()

    def ValidateResourceConfig(self, request: Any, context: object) -> pb.ValidateResourceConfig.Response:
        return pb.ValidateResourceConfig.Response()

    def ValidateDataResourceConfig(self, request: Any, context: object) -> pb.ValidateDataResourceConfig.Response:
        return pb.ValidateDataResourceConfig.Response()

    def ConfigureProvider(self, request: Any, context: object) -> pb.ConfigureProvider.Response:
        return pb.ConfigureProvider.Response()

    def UpgradeResourceState(self, request: Any, context: object) -> pb.UpgradeResourceState.Response:
        return pb.UpgradeResourceState.Response(upgraded_state=to_dynamic_value(json.loads(request.raw_state.json)))

    def ReadDataSource(self, request: Any, context: object) -> pb.ReadDataSource.Response:
        image = read_dynamic_value(request.config)
        image["id"] = str(IMAGES[image["filter"][0]["values"][0]])
        return pb.ReadDataSource.Response(state=to_dynamic_value(image))

    def ReadResource(self, request: Any, context: object) -> pb.ReadResource.Response:
        found = self.objects.get(read_dynamic_value(request.current_state)["id"])
        return pb.ReadResource.Response(new_state=to_dynamic_value(found))

    def PlanResourceChange(self, request: Any, context: object) -> pb.PlanResourceChange.Response:
        prior, planned = read_dynamic_value(request.prior_state), read_dynamic_value(request.proposed_new_state)
        replace = []
        for name, attribute in RESOURCES[request.type_name].items():
            if not prior and attribute.computed and planned[name] is None:
                planned[name] = Unknown
            if prior and attribute.force_new and planned[name] != prior[name]:
                replace.append(pb.AttributePath(steps=[pb.AttributePath.Step(attribute_name=name)]))
        return pb.PlanResourceChange.Response(planned_state=to_dynamic_value(planned), requires_replace=replace)

    def ApplyResourceChange(self, request: Any, context: object) -> pb.ApplyResourceChange.Response:
        state = read_dynamic_value(request.planned_state)
        if state is None:
            del self.objects[read_dynamic_value(request.prior_state)["id"]]
        else:
            number = next(self._numbers)
            address = self._addresses.get(state.get("label"), f"192.0.2.{number}")
            computed = {"id": f"{request.type_name}-{number}", "subnet": address}
            state = {name: computed.get(name) if value is Unknown else value for name, value in state.items()}
            self.objects[state["id"]] = state
        return pb.ApplyResourceChange.Response(new_state=to_dynamic_value(state))
