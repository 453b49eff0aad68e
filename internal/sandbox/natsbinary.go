package sandbox

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// NATSBinaries returns the paths of the nats-server executables in RELAY_TEST_NATS_SERVERS, for [NATSConfig.Binary].
func NATSBinaries() []string { return filepath.SplitList(os.Getenv("RELAY_TEST_NATS_SERVERS")) }

// NATSRelease returns what a nats-server executable prints as its version.
func NATSRelease(ctx context.Context, binary string) (string, error) {
	release, err := exec.CommandContext(ctx, binary, "--version").Output()
	if err != nil {
		return "", fmt.Errorf("ask %s for its version: %w", binary, err)
	}
	return string(release), nil
}

// command returns how to run the server as a process, and a channel that is closed when it accepts clients.
func (cfg *NATSConfig) command(ctx context.Context) (ProcessConfig, <-chan struct{}, error) {
	ready := &lineSignal{line: []byte(readyLine), seen: make(chan struct{})}
	if cfg.Binary == "" {
		config, err := json.Marshal(cfg)
		env := []string{childEnv + "=" + natsChild, configEnv + "=" + string(config)}
		return ProcessConfig{Path: os.Getenv(hostEnv), Env: env, Stdout: ready, HoldStdin: true}, ready.seen, err
	}
	ready.line = []byte("Server is ready")
	args, err := cfg.flags()
	if err != nil {
		return ProcessConfig{}, nil, err
	}
	env, err := cfg.binaryEnv(ctx)
	return ProcessConfig{Path: cfg.Binary, Args: args, Env: env, Stderr: ready}, ready.seen, err
}

// binaryEnv gives a node of a NATS 2.10 cluster one processor, which all but rules out a race at its start. That server
// starts the goroutine that sends its Raft messages just before it stores the account that the goroutine reads
// (setSystemAccount). If the goroutine is first, the node stays mute, and the cluster has "no suitable peers".
func (cfg *NATSConfig) binaryEnv(ctx context.Context) ([]string, error) {
	if cfg.Node == nil {
		return nil, nil
	}
	release, err := NATSRelease(ctx, cfg.Binary)
	if err != nil {
		return nil, err
	}
	if !strings.Contains(release, "v2.10.") {
		return nil, nil
	}
	return []string{"GOMAXPROCS=1"}, nil
}

// flags returns the configuration as the command line of nats-server.
func (cfg *NATSConfig) flags() ([]string, error) {
	if cfg.MaxPayload != 0 || cfg.SyncAlways || cfg.SyncEvery != 0 {
		return nil, fmt.Errorf("%s has no flags for the payload limit and for syncing", cfg.Binary)
	}
	args := []string{"--addr", loopback, "--port", fmt.Sprint(cfg.Port), "--user", cfg.Username, "--pass", cfg.Password}
	if !cfg.NoJetStream {
		args = append(args, "--jetstream", "--store_dir", cfg.StoreDir)
	}
	if n := cfg.Node; n != nil {
		args = append(args, "--name", n.Name, "--cluster_name", "sandbox", "--no_advertise",
			"--cluster", fmt.Sprintf("nats://%s:%d", loopback, n.Port), "--routes", strings.Join(n.Routes, ","))
	}
	return args, nil
}

// NATSName names the subtest for one of [NATSBinaries], or for the embedded server if binary is "".
func NATSName(binary string) string {
	if binary == "" {
		return "embedded"
	}
	return filepath.Base(filepath.Dir(binary))
}
