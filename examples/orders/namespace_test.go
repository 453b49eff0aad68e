package main

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// namespaceEnv tells this executable that it runs in a network namespace of its own. The value is the major of PostgreSQL.
const namespaceEnv = "RELAY_TEST_NAMESPACE"

// rerunInNamespace runs the calling test in a process with a network of its own, which has only a loopback interface. The
// namespace and its packet filter end with that process, however it ends.
func rerunInNamespace(t *testing.T) {
	t.Helper()
	unshare := []string{"--net"}
	if os.Geteuid() != 0 { // PostgreSQL would refuse the root of a user namespace
		unshare = append(unshare, "--map-current-user", "--keep-caps")
	}
	probe := exec.CommandContext(t.Context(), "unshare", append(unshare, "sh", "-c", "ip link set lo up && nft list ruleset")...)
	if out, err := probe.CombinedOutput(); err != nil {
		t.Skipf("this test needs Linux with nftables and iproute2, and root or user namespaces: %v: %s", err, out)
	}
	self, err := os.Executable()
	check(t, err)
	major := sandbox.PG(t).Major() // a download would fail in the namespace
	p, err := sandbox.StartProcess(t.Context(), sandbox.ProcessConfig{
		Path: "unshare", Args: append(unshare, self, "-test.v", "-test.timeout=30m", "-test.run=^"+t.Name()+"$"),
		Env: []string{fmt.Sprint(namespaceEnv, "=", major)}, Stdout: t.Output(), Stderr: os.Stderr,
	})
	check(t, err)
	defer p.Close()
	if code, err := p.Wait(t.Context()); code != 0 || err != nil {
		t.Errorf("in its namespace the test ends with exit code %d, %v", code, err)
	}
}

// network filters the packets of the test's namespace. It does so on their arrival, so the sender learns nothing.
type network struct{ t *testing.T }

func newNetwork(t *testing.T) network {
	t.Helper()
	interfaces, err := net.Interfaces()
	check(t, err)
	if slices.ContainsFunc(interfaces, func(i net.Interface) bool { return i.Flags&net.FlagUp != 0 }) {
		t.Fatalf("%s is set, but this network is in use", namespaceEnv)
	}
	n := network{t}
	n.run("ip", "link", "set", "lo", "up")
	n.run("nft", `add table ip faults
		add chain ip faults vanished { type filter hook input priority 0; }
		add chain ip faults refused { type filter hook input priority 1; }`)
	return n
}

// drop discards all packets from and to the ports, for good.
func (n network) drop(ports ...string) {
	n.t.Helper()
	set := strings.Join(ports, ",")
	n.run("nft", "add rule ip faults vanished tcp dport {"+set+"} drop; add rule ip faults vanished tcp sport {"+set+"} drop")
}

// refuse rejects new connections to the ports, until allow is called.
func (n network) refuse(ports ...string) (allow func()) {
	n.t.Helper()
	n.run("nft", "add rule ip faults refused tcp dport {"+strings.Join(ports, ",")+"} tcp flags == syn reject with tcp reset")
	return func() { n.run("nft", "flush chain ip faults refused") }
}

func (n network) run(program string, args ...string) {
	n.t.Helper()
	if out, err := exec.CommandContext(n.t.Context(), program, args...).CombinedOutput(); err != nil {
		n.t.Fatalf("%s %q: %v: %s", program, args, err, out)
	}
}

func portOf(addr string) string { return addr[strings.LastIndexByte(addr, ':')+1:] }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
