package state

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// withAllArguments returns a condition with every argument set.
func withAllArguments(id ID) Condition {
	return Condition{ID: id, Node: "db1", Source: "db3", Object: "it", Step: StepStage, Path: "/var/lib/my sql", By: "ann", At: StampOf(now), Lag: 90, Limit: 30, Span: 45,
		N: 2, Free: 1, Size: 2, Errno: 1032, GTID: "u:1", Channel: "c", CustomHint: "its way", Quoted: "bob"}
}

// TestEveryConditionHasAMessage also checks that all placeholders are known, and that no message quotes a server.
func TestEveryConditionHasAMessage(t *testing.T) {
	left := regexp.MustCompile(`[]{}<>|[]|bob`)
	for _, r := range conditionTable {
		for _, c := range []Condition{{ID: r.id}, {ID: r.id, MariaDB: true}, withAllArguments(r.id)} {
			if text := c.Message() + c.Hint(); c.Message() == "" || left.MatchString(text) || strings.Count(text, "`")%2 != 0 {
				t.Errorf("%s says %q -> %q", r.id, c.Message(), c.Hint())
			}
		}
		c := withAllArguments(r.id)
		for _, place := range placeholderPattern.FindAllStringSubmatch(r.message+r.hint, -1) {
			if c.argument(place[1]) == "" && place[1] != "self" {
				t.Errorf("%s has a place for %s, which is no argument", r.id, place[0])
			}
		}
		if c.Detail() != c.Message()+": bob" {
			t.Errorf("%s tells an operator %q", r.id, c.Detail())
		}
		if r.id.isFault() && r.hint == "" && !r.id.Is(lagOnly|NeedsCopy) && r.reason != noReason {
			t.Errorf("%s names nothing that ends it", r.id)
		}
	}
}

// TestArgumentsAreQuotedInCommands checks that an advised command can be run as shown, whatever the arguments contain.
func TestArgumentsAreQuotedInCommands(t *testing.T) {
	for want, c := range map[string]Condition{
		"replication is 1m30s behind (limit 30s); its source db3 is itself 45s behind -> ":                                             withAllArguments(Lagging),
		"replication is 1m30s behind -> ":                                                                                              {ID: Lagging, Lag: 90},
		"both replication threads are stopped without an error -> run `START REPLICA` on":                                              {ID: ThreadsStopped},
		"both replication threads are stopped without an error -> run `START REPLICA 'c'` on":                                          {ID: ThreadsStopped, Channel: "c"},
		"the replication SQL thread is stopped without an error; resilver holds it for a scan -> wait until":                           {ID: ApplierStopped, By: "scan"},
		"mysqld lacks permission to use its files: SQL thread error 13 -> on the affected node, run `chown -R mysql: '/a {node} [b]'`": {ID: Ownership, Thread: applier, Errno: 13, Path: "/a {node} [b]"},
		"it is writable although the primary is db1: risk of split brain -> run `SET GLOBAL super_read_only=ON`":                       {ID: SupersededWritable, Node: "db1"},
		"it is writable although the primary is another node: risk of split brain -> run `SET GLOBAL read_only=ON`":                    {ID: SupersededWritable, MariaDB: true},
		"it is in a state that this release does not know -> ":                                                                         {ID: "of a later release"},
	} {
		if got := c.Message() + " -> " + c.Hint(); !strings.HasPrefix(got, want) {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestEveryNodeDescribesAReportAlike(t *testing.T) {
	for name, in := range map[string]Inputs{
		"a thread and a doubt": {Current: observation(onApplier(1032, "no row")), DataConditions: []Condition{withAllArguments(RowsDiffer)}},
		"a full disk":          {Current: Observation{Failure: FailureHung, Host: &HostStatus{Disks: []Disk{{Path: "/a", Size: 9}, {Path: "/b", ReadOnly: true}}}}},
		"wiped":                {Current: Observation{Failure: FailureDown}, Empty: withAllArguments(WipedFirst)},
	} {
		in.View = clusterWithRecord()
		own, heard, _ := threeViewsOf(t, in)
		if own.Describe() != heard.Describe() || own.Describe().Detail == "" || !slices.Equal(own.Displayed(), heard.Displayed()) {
			t.Errorf("%s: it says %+v, and the others %+v", name, own.Describe(), heard.Describe())
		}
	}
}

func TestUnreachableNodeKeepsDataFaultsButNoOutlook(t *testing.T) {
	r := Report{TableChecksum: tableChecksum, Conditions: []Condition{{ID: RowMissing}, {ID: RowsDiffer}}, Outlook: []Condition{{ID: RebuildImminent}}, Description: Description{Detail: "old"}}.AsUnreachable()
	if want := (Condition{ID: SidecarUnreachable}).Message() + "; " + (Condition{ID: RowsDiffer}).Message(); r.Describe().Detail != want || r.Health != HealthUnreachable || r.Reason != SidecarUnreachable {
		t.Errorf("%+v, %+v", r, r.Describe())
	}
}

// TestFixesNameTheHost matters because status prints every node's problems on every host.
func TestFixesNameTheHost(t *testing.T) {
	vague := regexp.MustCompile(`\b(here|there|this node|affected node|SELF)\b`)
	for _, r := range conditionTable {
		c := withAllArguments(r.id)
		if text := c.Message() + "; " + c.HintOn("db2"); vague.MatchString(text) {
			t.Errorf("%s says %q", r.id, text)
		}
	}
}
