"""Builds the program that enforces NetworkPolicies: the firewall of kube-router, without its other parts.

The whole of kube-router would add a BGP server, a cloud's SDK and a third copy of Kubernetes' client to the
build. The firewall alone is compiled against the modules of CoreDNS, which Go has in its cache by then.
"""

from pathlib import Path

from wdrip.package.golang import Go, Project

VERSION = "2.12.1"
"""The version of kube-router."""

PROGRAM = "kube-router"

_MODULE = "github.com/cloudnativelabs/kube-router/v2"
_DNS = "github.com/coredns/coredns"
_NFTABLES = "sigs.k8s.io/knftables"
"""The only module of the firewall whose own requirements are newer than those of CoreDNS."""

_MAIN = """package main

import (
	"context"
	"os/signal"
	"sync"
	"syscall"

	"github.com/cloudnativelabs/kube-router/v2/pkg/controllers/netpol"
	"github.com/cloudnativelabs/kube-router/v2/pkg/healthcheck"
	"github.com/cloudnativelabs/kube-router/v2/pkg/options"
	"github.com/cloudnativelabs/kube-router/v2/pkg/svcip"
	"github.com/cloudnativelabs/kube-router/v2/pkg/version"
	"github.com/spf13/pflag"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/klog/v2"
)

type watches struct{ pods, namespaces, policies cache.SharedIndexInformer }

func (w watches) Pods() cache.SharedIndexInformer            { return w.pods }
func (w watches) Namespaces() cache.SharedIndexInformer      { return w.namespaces }
func (w watches) NetworkPolicies() cache.SharedIndexInformer { return w.policies }

func check(err error) {
	if err != nil {
		klog.Exit(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	config := options.NewKubeRouterConfig()
	config.AddFlags(pflag.CommandLine)
	pflag.Parse()
	version.PrintVersion(!config.Version)
	if config.Version {
		return
	}
	ctx, release := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer release()
	stop := ctx.Done()

	connection := must(clientcmd.BuildConfigFromFlags(config.Master, config.Kubeconfig))
	client := must(kubernetes.NewForConfig(connection))
	watch := func(group cache.Getter, resource string, kind runtime.Object) cache.SharedIndexInformer {
		source := cache.NewListWatchFromClient(group, resource, core.NamespaceAll, fields.Everything())
		indexes := cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc}
		informer := cache.NewSharedIndexInformer(source, kind, 0, indexes)
		go informer.Run(stop)
		return informer
	}
	all := watches{
		watch(client.CoreV1().RESTClient(), "pods", &core.Pod{}),
		watch(client.CoreV1().RESTClient(), "namespaces", &core.Namespace{}),
		watch(client.NetworkingV1().RESTClient(), "networkpolicies", &networking.NetworkPolicy{}),
	}
	// Rules from an incomplete list would allow what a policy denies.
	if !cache.WaitForCacheSync(stop, all.pods.HasSynced, all.namespaces.HasSynced, all.policies.HasSynced) {
		return
	}

	ranges := must(svcip.NewValidator(svcip.Config{
		ExternalIPCIDRs:   config.ExternalIPCIDRs,
		LoadBalancerCIDRs: config.LoadBalancerCIDRs,
		ClusterIPCIDRs:    config.ClusterIPCIDRs,
		EnableIPv4:        config.EnableIPv4,
		EnableIPv6:        config.EnableIPv6,
	}))
	tables, sets, err := netpol.NewIPTablesHandlers(config)
	check(err)
	firewall := must(netpol.NewNetworkPolicyController(
		client, config, all, &sync.Mutex{}, nil, tables, sets, ranges, nil))

	health := must(healthcheck.NewHealthController(config))
	health.SetAlive()
	beats := make(chan *healthcheck.ControllerHeartbeat, 10)
	var running sync.WaitGroup
	running.Add(3)
	go firewall.Run(beats, stop, &running)
	go health.RunCheck(beats, stop, &running)
	go health.RunServer(stop, &running)
	running.Wait()
}
"""


def project(coredns: str) -> Project:
    """Describe the build, which needs `SharingGo`. coredns: the version whose modules it uses."""
    return Project(
        name=PROGRAM,
        module=_MODULE,
        version=VERSION,
        programs={PROGRAM: f"./{PROGRAM}"},
        version_arguments={PROGRAM: ("--version",)},
        imports=(f"{_MODULE}/pkg/controllers/netpol", f"{_MODULE}/pkg/version"),
        mains={PROGRAM: _MAIN},
        newer=(f"{_DNS}/plugin/kubernetes@v{coredns}",),
        variables={f"{_MODULE}/pkg/version.Version": f"v{VERSION}"},
    )


class SharingGo(Go):
    """Builds `project` with CoreDNS' version of each module that both need.

    Go reuses a compiled package only if its module, and all that it imports, have the same versions.
    """

    def _write_module(self, project: Project, work: Path) -> None:
        super()._write_module(project, work)
        dns = f"v{project.newer[0].rpartition('@v')[2]}"
        shared = self._list_requirements(_DNS, dns, work)
        own = self._list_requirements(project.module, f"v{project.version}", work)
        required = {*own.items(), *self._list_requirements(_NFTABLES, own[_NFTABLES], work).items()}
        # Go ignores a requirement on an excluded version.
        excluded = sorted(
            (path, version) for path, version in required if shared.get(path, version) != version
        )
        with (work / "go.mod").open("a") as file:
            file.write(f"require {_DNS} {dns}\n")
            file.writelines(f"exclude {path} {version}\n" for path, version in excluded)

    def _list_requirements(self, module: str, version: str, work: Path) -> dict[str, str]:
        file = self._read_module_file(Project(module, module, version.removeprefix("v"), {}, {}), work)
        return {item["Path"]: item["Version"] for item in file["Require"]}
