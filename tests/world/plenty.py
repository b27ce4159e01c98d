"""Stock and quotas of the cloud in memory. Tests of a shortage use the local cloud."""

from wdrip.clients.account import AccountLimits


class Plenty:
    def stock(self, type_id):
        return {"cn-hangzhou-k": True}

    def system_disks(self, type_id, zone_id):
        return {"cloud_essd": True}

    def types_of_image(self, image_id):
        return frozenset({"ecs.c6.xlarge"})

    def zones(self):
        return {"cn-hangzhou-k"}

    nat_zones = zones

    def limits(self):
        return AccountLimits(max_vcpus=1000, used_vcpus=0, max_daily_commands=5000, verified=True)
