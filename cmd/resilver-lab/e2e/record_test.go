//go:build proof && record

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/user"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// observedFault is one line of the recording: what a replica reported for a fault.
type observedFault struct {
	Fault    string         `json:"fault"`
	Engine   string         `json:"engine"`
	Version  string         `json:"version"`
	Locale   string         `json:"locale"` // lc_messages of both servers
	Receiver observedThread `json:"receiver"`
	Applier  observedThread `json:"applier"`
}

type observedThread struct {
	Running state.Thread `json:"running"`
	State   string       `json:"state"`
	Errno   int          `json:"errno"`
	Message string       `json:"message"`
	GTID    string       `json:"gtid"`
}

// translatedFaults are also recorded in other languages, one for each kind of message.
var translatedFaults = []string{"row-missing", "duplicate-key", "parent-missing", "table-missing", "column-type", "user-exists",
	"user-missing-grant", "routine-missing", "lock-wait", "applier-killed", "wrong-password", "source-unreachable",
	"right-revoked", "purged", "relay-log-damaged", "relay-log-missing", "server-id-equal", "errant-transaction", "events-lost"}

// parallelApplierFaults look different if MariaDB applies in parallel. They are recorded with the suffix "-parallel".
var parallelApplierFaults = []string{"row-missing", "applier-killed", "worker-killed", "errant-transaction"}

// TestRecordFaults is a tool, not a test. It injects each of the lab's faults, and appends what resilver observes to
// the file that RESILVER_OBSERVED names. The tests of the diagnosis use these messages of real servers. Run it with
// -tags proof,record.
func TestRecordFaults(t *testing.T) {
	path := os.Getenv("RESILVER_OBSERVED")
	if path == "" {
		t.Fatal("RESILVER_OBSERVED names no file to append to")
	}
	for _, run := range []struct {
		engine, server, locale string
		faults                 []string // empty: all
	}{
		{lab.MySQL, "", "en_US", nil},
		{lab.MariaDB, "10.11", "en_US", nil},
		{lab.MariaDB, "11.8", "en_US", nil},
		{lab.MySQL, "", "de_DE", translatedFaults},
		{lab.MariaDB, "10.11", "de_DE", translatedFaults},
		{lab.MySQL, "", "ja_JP", translatedFaults[:6]},
		{lab.MariaDB, "10.11", "fr_FR", translatedFaults[:6]},
		{lab.MariaDB, "11.8", "en_US", parallelApplierFaults},
	} {
		options, as := []string{"lc_messages=" + run.locale, "sync_binlog=0", "innodb_flush_log_at_trx_commit=0"}, ""
		if slices.Equal(run.faults, parallelApplierFaults) {
			options, as = append(options, "slave_parallel_threads=4"), "-parallel"
		}
		t.Run(run.engine+run.server+"-"+run.locale+as, func(t *testing.T) {
			c := upForRecording(t, lab.Options{Engine: run.engine, Series: run.server, Nodes: 2, MysqldOptions: options})
			for _, f := range lab.Faults() {
				if f.OnlyEngine != "" && f.OnlyEngine != run.engine || run.faults != nil && !slices.Contains(run.faults, f.Name) {
					continue
				}
				line, err := recordFault(t.Context(), c, f.Name)
				if err != nil {
					t.Errorf("%s: %v", f.Name, err)
				} else {
					line.Fault, line.Locale = f.Name+as, run.locale
					must(t, appendLine(path, line))
				}
				must(t, c.RepairReplica(t.Context(), c.Node(2)))
			}
		})
	}
}

// upForRecording starts servers without sidecars, which are removed when the test ends.
func upForRecording(t *testing.T, o lab.Options) *lab.Cluster {
	t.Helper()
	dir, err := lab.NewDir("record")
	must(t, err)
	release, err := lab.StartCleanupProcess(dir)
	must(t, err)
	o.Dir, o.Out = dir, logWriter{t}
	c, err := lab.Up(t.Context(), o)
	t.Cleanup(func() { must(t, release()) })
	must(t, err)
	t.Cleanup(func() { must(t, c.Close()) })
	return c
}

// recordFault injects a fault, and probes the replica as a sidecar does.
func recordFault(ctx context.Context, c *lab.Cluster, fault string) (*observedFault, error) {
	n := c.Node(2)
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := c.InjectFault(ctx, n, fault); err != nil {
		return nil, err
	}
	self, err := user.Current()
	if err != nil {
		return nil, err
	}
	who := map[string]string{lab.MySQL: "root", lab.MariaDB: self.Username}
	server, err := mysql.Open(mysql.Options{Socket: n.Socket, User: who[n.Engine()], Timeout: 5 * time.Second, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}
	defer server.Disconnect() //nolint:errcheck // it only looked
	o := server.Observe(ctx)
	source := o.Source()
	if source == nil {
		return nil, fmt.Errorf("it sees no source: %s", o.Err)
	}
	plain := func(s state.ThreadStatus) observedThread {
		return observedThread{s.Running, s.State, s.Errno, anonymize(c, s.Message), anonymize(c, s.GTID)}
	}
	version, _, _ := strings.Cut(o.Version, "-") // without the distribution's
	return &observedFault{Fault: fault, Engine: n.Engine(), Version: version,
		Receiver: plain(source.Receiver), Applier: plain(source.Applier)}, nil
}

// anyUUID matches a server_uuid, which differs in each lab and contains the machine's hardware address.
var anyUUID = regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`)

// anonymize removes this machine's paths and addresses from text.
func anonymize(c *lab.Cluster, text string) string {
	host, err := os.Hostname()
	if err != nil {
		host = "-"
	}
	return strings.NewReplacer(c.Dir, "/var/lib", c.Node(1).Address, "10.0.0.1", c.Node(2).Address, "10.0.0.2",
		"127.0.0.1", "10.0.0.2", host+"-relay-bin", "db2-relay-bin").Replace(anyUUID.ReplaceAllString(text, "00000000-0000-0000-0000-000000000001"))
}

func appendLine(path string, line *observedFault) error {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(line); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	_, err = f.Write(text.Bytes())
	return errors.Join(err, f.Close())
}
