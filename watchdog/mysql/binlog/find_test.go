package binlog

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"testing"
)

// matchAll matches every transaction, back to the first file.
var matchAll = Query{
	Match:      func(string) bool { return true },
	NoneBefore: func(string) (bool, error) { return false, nil },
}

// TestExtractAndCheck extracts each transaction of real logs, alone and all together, and reads it back.
func TestExtractAndCheck(t *testing.T) {
	for _, c := range expectedSets {
		list, settled, err := logsIn(copyTestLogs(t, c.flavor), c.relay).Find(t.Context(), matchAll)
		if err != nil || settled || len(list) == 0 {
			t.Fatalf("%s, relay %t: %d transactions, settled %t, %v", c.flavor, c.relay, len(list), settled, err)
		}
		path := filepath.Join(t.TempDir(), "log")
		for i := range list {
			requireExtractReadsBack(t, engineOf(c.flavor), path, list[i:i+1])
			if i > 0 && list[i].Format == list[i-1].Format {
				requireExtractReadsBack(t, engineOf(c.flavor), path, list[i-1:i+1])
			} else if err := Extract(io.Discard, list[max(0, i-1):i+1]); i > 0 && err == nil {
				t.Error("two formats in one file")
			}
		}
	}
}

func requireExtractReadsBack(t *testing.T, flavor, path string, list []Transaction) {
	t.Helper()
	var out bytes.Buffer
	if err := Extract(&out, list); err != nil {
		t.Fatal(err)
	}
	write(t, path, out.Bytes())
	want, err := SetOf(list)
	if err != nil {
		t.Fatal(err)
	}
	if set, n, err := CheckExtracted(path); err != nil || set != want || n != len(list) {
		t.Errorf("%d transactions, %q, %v, want %d, %q", n, set, err, len(list), want)
	}
	// Not a byte less, and nothing that is not a transaction of its own.
	for _, less := range []int{1, 31, out.Len() - 4, out.Len()} {
		write(t, path, out.Bytes()[:out.Len()-less])
		if set, n, err := CheckExtracted(path); err == nil {
			t.Errorf("%d bytes less: %d transactions, %q", less, n, set)
		}
	}
}

// TestFindGoesBackOnlyAsFarAsNeeded checks that files before the one that precedes all wanted transactions are not
// opened.
func TestFindGoesBackOnlyAsFarAsNeeded(t *testing.T) {
	for _, c := range expectedSets {
		if c.relay {
			continue
		}
		dir := copyTestLogs(t, c.flavor)
		write(t, filepath.Join(dir, "binlog.000001"), []byte("damaged"))
		write(t, filepath.Join(dir, "binlog.index"), []byte("./binlog.000001\n./binlog.000002\n"))
		q := matchAll
		q.NoneBefore = func(string) (bool, error) { return true, nil }
		if _, settled, err := logsIn(dir, false).Find(t.Context(), q); err != nil || !settled {
			t.Errorf("%s: settled %t, %v", c.flavor, settled, err)
		}
		q.NoneBefore = func(string) (bool, error) { return false, nil }
		if list, _, err := logsIn(dir, false).Find(t.Context(), q); err == nil {
			t.Errorf("%s: %d transactions of a damaged log", c.flavor, len(list))
		}
	}
}

func TestFindDropsIncompleteTransaction(t *testing.T) {
	for _, c := range expectedSets {
		dir := copyTestLogs(t, c.flavor)
		before, _, err := logsIn(dir, c.relay).Find(t.Context(), matchAll)
		if err != nil {
			t.Fatal(err)
		}
		path := lastFile(dir, c.relay)
		whole, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		write(t, path, whole[:len(whole)-31]) // the end of the last one
		after, _, err := logsIn(dir, c.relay).Find(t.Context(), matchAll)
		if err != nil || len(after) != len(before)-1 {
			t.Errorf("%s, relay %t: %d of %d transactions, %v", c.flavor, c.relay, len(after), len(before), err)
		}
	}
}

func TestSetMatcher(t *testing.T) {
	for _, c := range []struct {
		flavor, set, but string
		in, out          []string
	}{
		{"mysql", own + ":1-3:7:tag:2-4," + tagged + ":5", "", []string{own + ":1", own + ":3", own + ":7", own + ":tag:2", tagged + ":5"},
			[]string{own + ":4", own + ":tag:1", own + ":tag:7", tagged + ":tag:5", tagged + ":1", "x"}},
		{"mysql", "", "", nil, []string{own + ":1"}},
		{"mariadb", "0-2-9,3-1-4", "0-2-7,0-1-100", []string{"0-2-8", "0-2-9", "3-1-1", "3-1-4"}, []string{"0-2-7", "0-2-10", "0-1-8", "3-2-1", "x"}},
	} {
		is, err := SetMatcher(c.flavor, c.set, c.but)
		if err != nil {
			t.Fatal(err)
		}
		for _, gtid := range c.in {
			if !is(gtid) {
				t.Errorf("%s is not in %s", gtid, c.set)
			}
		}
		for _, gtid := range c.out {
			if is(gtid) {
				t.Errorf("%s is in %s", gtid, c.set)
			}
		}
	}
	for flavor, set := range map[string]string{"mysql": own + ":1-", "mariadb": "0-1-x"} {
		if _, err := SetMatcher(flavor, set, ""); err == nil {
			t.Errorf("%s was taken", set)
		}
	}
}

func TestContiguousFindsGaps(t *testing.T) {
	list := func(gtids ...string) (out []Transaction) {
		for _, g := range gtids {
			out = append(out, Transaction{GTID: g})
		}
		return out
	}
	for name, c := range map[string]struct {
		set, known, applied string
		found               []Transaction
		ok                  bool
	}{
		"all from what is known":          {"0-1-20", "0-1-18", "0-1-15", list("0-1-19", "0-1-20"), true},
		"all from what is applied":        {"0-1-20", "", "0-3-18", list("0-1-19", "0-1-20"), true},
		"a gap":                           {"0-1-20", "0-1-17", "0-1-19", list("0-1-18", "0-1-20"), false},
		"the first is missing":            {"0-1-20", "0-1-17", "0-1-15", list("0-1-19", "0-1-20"), false},
		"another server's number is none": {"0-1-20", "0-1-18", "0-1-15", list("0-2-19", "0-1-20"), false},
		"start position unknown":          {"0-1-20", "", "", list("0-1-19", "0-1-20"), false},
		"another domain is ignored":       {"1-1-2", "", "0-1-15", list("1-1-2"), false},
		"a domain from its beginning":     {"1-1-2", "", "0-1-15", list("1-1-1", "1-1-2"), true},
		"nothing was received for itself": {"", "", "", nil, true},
	} {
		if err := CheckContiguous(c.set, c.known, c.applied, c.found); (err == nil) != c.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}
