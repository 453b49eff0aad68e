package sandbox

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// NATSBinaries returns the paths of the nats-server executables in RELAY_TEST_NATS_SERVERS, for [NATSConfig.Binary].
func NATSBinaries() []string { return filepath.SplitList(os.Getenv("RELAY_TEST_NATS_SERVERS")) }

// command returns how to run the server as a process, and a channel that is closed when it accepts clients.
func (cfg *NATSConfig) command() (ProcessConfig, <-chan struct{}, error) {
	ready := &lineSignal{line: []byte(readyLine), seen: make(chan struct{})}
	if cfg.Binary == "" {
		config, err := json.Marshal(cfg)
		env := []string{childEnv + "=" + natsChild, configEnv + "=" + string(config)}
		return ProcessConfig{Path: os.Getenv(hostEnv), Env: env, Stdout: ready, HoldStdin: true}, ready.seen, err
	}
	ready.line = []byte("Server is ready")
	args, err := cfg.flags()
	return ProcessConfig{Path: cfg.Binary, Args: args, Env: cfg.binaryEnv(), Stderr: ready}, ready.seen, err
}

// binaryEnv gives a cluster's node one processor, because of a race at the start of NATS 2.10. That server starts the
// goroutine of its Raft messages just before it stores the system account that the goroutine reads (setSystemAccount).
// If a second processor runs the goroutine first, the node never sends one, and the cluster has "no suitable peers".
func (cfg *NATSConfig) binaryEnv() []string {
	if cfg.Node == nil {
		return nil
	}
	return []string{"GOMAXPROCS=1"}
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
