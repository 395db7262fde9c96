//go:build proof

package e2e

import (
	"context"
	"io"
	"net/http"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// TestSwitchoverWorksOnceMovedNodeIsReady restarts a sidecar at another address, as a pod is recreated. Like a rolling
// update, it goes on as soon as /ready passes.
func TestSwitchoverWorksOnceMovedNodeIsReady(t *testing.T) {
	t.Parallel()
	c := upWith(t, lab.Options{Engine: lab.MariaDB, DataMB: 1, SetupDefaults: true})
	primary := c.Node(1)
	for _, moved := range []*lab.Node{c.Node(2), c.Node(3), c.Node(1)} {
		address := moved.Address + "0" // in the lab's subnet
		must(t, moved.SetConfig(map[string]string{"cluster.bind": address, "cluster.advertise": address}))
		if moved == c.Node(1) { // the last seed that still has its address
			must(t, moved.SetConfig(map[string]string{"cluster.join": "[" + address + ":7373, " + c.Node(2).Address + "0:7373, " + c.Node(3).Address + "0:7373]"}))
		}
		must(t, moved.Kill(t.Context(), lab.Sidecar))
		stopped := time.Now()
		must(t, moved.StartSidecar())

		must(t, lab.WaitFor(t.Context(), time.Minute, moved.Name+" to be ready", func(ctx context.Context) (bool, string) {
			return passesReadyCheck(ctx, moved)
		}))
		took := time.Since(stopped)
		t.Logf("%s is ready %.1f s after its sidecar was killed", moved.Name, took.Seconds())
		if took > 20*time.Second {
			t.Errorf("%s took too long", moved.Name)
		}

		requireExitCode(t, primary, 0, "switch", moved.Name)
		primary = moved
		must(t, c.WaitAllHealthy(t.Context(), time.Minute))
	}
}

func passesReadyCheck(ctx context.Context, n *lab.Node) (ok bool, answer string) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.HTTPAddress()+"/ready", nil)
	if err != nil {
		return false, err.Error()
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return false, err.Error()
	}
	defer func() { _ = response.Body.Close() }()

	body, err := io.ReadAll(response.Body)
	return err == nil && response.StatusCode == http.StatusOK, string(body)
}
