package rebuild

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"resilver/healing/clone/method"
	"resilver/healing/node/datadir"
	"resilver/watchdog/state"
)

// failingMethod is a clone method that is always eligible, and fails with the result of stage.
type failingMethod struct {
	method.Method
	name  string
	stage func(ctx context.Context, name string) error
}

func (m failingMethod) Name() string                                          { return m.name }
func (m failingMethod) Eligible(context.Context, method.Facts) (bool, string) { return true, "" }
func (m failingMethod) Stage(ctx context.Context, _ method.Job, _ func(done, total int64)) (method.Copy, error) {
	return method.Copy{}, m.stage(ctx, m.name)
}

// newRebuildWithMethods returns a rebuild that is about to clone db3 with the first of the named methods.
func newRebuildWithMethods(t *testing.T, cluster *fakeCluster, names string, stage func(context.Context, string) error) *Rebuild {
	t.Helper()
	r := newRebuildWithLease(t, cluster)
	live := t.TempDir()
	must(t, os.Mkdir(live+"/mysql", 0o700))
	var err error
	r.staging, err = datadir.StagingAreaFor(live, "")
	must(t, err)
	must(t, r.staging.Prepare())
	r.journal.Live = r.staging.Live.Ref
	r.opts.LeaseTTL = time.Minute
	for name := range strings.FieldsSeq(names) {
		r.opts.Methods = append(r.opts.Methods, failingMethod{name: name, stage: stage})
	}
	r.journal.Record.Method = r.opts.Methods[0].Name()
	return r
}

func TestFallThroughDoesNotBlockThePrimarysDDL(t *testing.T) {
	promoted := &state.PrimaryRecord{Node: "db3"}
	promoting := &state.PrimaryRecord{Node: "db1", RoleChange: &state.RoleChange{Stage: state.StageDemoting, From: "db1", To: "db3"}}
	promotingAnother := &state.PrimaryRecord{Node: "db1", RoleChange: &state.RoleChange{Stage: state.StageDemoting, From: "db1", To: "db4"}}
	for _, c := range []struct {
		name, methods, donor string
		record               *state.PrimaryRecord
		named                bool // --from and --method
		tried, next          string
	}{
		{"a replica", "clone xtrabackup", "db3", nil, false, "clone xtrabackup", "xtrabackup"},
		{"another replica is being promoted", "clone xtrabackup", "db3", promotingAnother, false, "clone xtrabackup", "xtrabackup"},
		{"the primary", "clone xtrabackup", "db1", nil, false, "clone", ""},
		{"the donor is being promoted", "clone xtrabackup", "db3", promoting, false, "clone", ""},
		{"the donor was promoted", "xtrabackup clone", "db3", promoted, false, "clone", "clone"},
		{"the operator's choice", "xtrabackup clone", "db1", nil, true, "xtrabackup", ""},
	} {
		var cluster fakeCluster
		cluster.record.Store(c.record)
		var tried []string
		r := newRebuildWithMethods(t, &cluster, c.methods, func(_ context.Context, name string) error {
			tried = append(tried, name)
			return errors.New("no space left on device")
		})
		r.journal.Record.Donor = c.donor
		if c.named {
			r.requestedDonor, r.requestedMethod = c.donor, "xtrabackup"
		}

		next := r.nextMethod(t.Context())
		err := r.stage(t.Context())
		if got := strings.Join(tried, " "); got != c.tried || next != c.next || !strings.HasSuffix(got, r.journal.Record.Method) {
			t.Errorf("%s: tried %q, recorded %q, next after a failed prepare %q: %v", c.name, got, r.journal.Record.Method, next, err)
		}
	}
}

func TestPromotionOfTheDonorInterruptsAMethodThatBlocksDDL(t *testing.T) {
	for _, when := range []string{"before", "during"} {
		var cluster fakeCluster
		promote := func() { cluster.record.Store(&state.PrimaryRecord{Node: "db3"}) }
		r := newRebuildWithMethods(t, &cluster, "xtrabackup", func(ctx context.Context, _ string) error {
			promote()
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(10 * clusterPollInterval):
				return errors.New("the tool kept running")
			}
		})
		r.requestedMethod = "xtrabackup" // without --from, this is no consent
		if when == "before" {
			promote()
		}

		err := r.stage(t.Context())
		r.recordOutcome(err)
		rec := r.journal.Record
		if !errors.Is(err, errClusterChanged) || !r.interrupted || !rec.NotAttempted || rec.DonorFault != "" {
			t.Errorf("%s the clone: %v; %+v", when, err, rec)
		}
	}
}
