package binlog

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/rowlog"
)

// writeMariaDBLog writes transactions of domain 0, each given as "server-sequence". The sequence number is also the
// timestamp. Transactions of server 8 are empty.
func writeMariaDBLog(t *testing.T, path string, gtids ...string) {
	t.Helper()
	b := []byte("\xfebin")
	event := func(kind byte, server, at uint32, body []byte) {
		head := make([]byte, 19)
		binary.LittleEndian.PutUint32(head, at)
		head[4] = kind
		binary.LittleEndian.PutUint32(head[5:], server)
		binary.LittleEndian.PutUint32(head[9:], uint32(len(head)+len(body)))
		b = append(append(b, head...), body...)
	}
	event(15, 1, 0, make([]byte, 80))
	for _, gtid := range gtids {
		var server, number uint32
		if _, err := fmt.Sscanf(gtid, "%d-%d", &server, &number); err != nil {
			t.Fatal(err)
		}
		event(162, server, 0, append(binary.LittleEndian.AppendUint64(nil, uint64(number)), 0, 0, 0, 0, 0)) // domain and flags
		body := make([]byte, 14, 20)                                                                        // no schema, and no variables
		if server == 8 {
			body = append(body, "COMMIT"...)
		}
		event(2, server, number, body)
	}
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestOriginSearchesAllLogsAndPrimaries(t *testing.T) {
	dir := t.TempDir()
	l := Logs{Datadir: dir, Basename: "binlog", Index: "binlog.index"}
	var index []string
	for i, log := range [][]string{{"8-4", "1-5", "1-6"}, {"2-7", "2-8", "1-9"}, {"1-10"}, {}, {"1-11", "1-12", "3-13"}} {
		name := fmt.Sprintf("binlog.%06d", i+1)
		index = append(index, name)
		writeMariaDBLog(t, filepath.Join(dir, name), log...)
	}
	if err := os.WriteFile(filepath.Join(dir, "binlog.index"), []byte(strings.Join(index, "\n")), 0o600); err != nil {
		t.Fatal(err)
	}
	for gtid, want := range map[string]string{
		"0-1-12": "0-1-12", "0-1-10": "0-1-10", "0-3-13": "0-3-13", "0-1-3": "0-1-5", "0-9-1": "", "0-8-4": "",
	} {
		got, err := l.Origin(t.Context(), gtid)
		if _, number, _ := gtidset.Cut(want); err != nil || got != (rowlog.Origin{GTID: want, At: int64(number) * 1e6}) {
			t.Errorf("%s: %+v, %v; want %s", gtid, got, err, want)
		}
	}
	for server, want := range map[string]string{"0-1-": "0-1-5", "0-2-": "", "0-3-": "0-3-13", "0-9-": "", "0-8-": ""} {
		if got, err := l.FirstOfServer(t.Context(), func(gtid string) bool { return strings.HasPrefix(gtid, server) }); err != nil || got.GTID != want {
			t.Errorf("the first of %s: %+v, %v; want %s", server, got, err, want)
		}
	}
}
