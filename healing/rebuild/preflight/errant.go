package preflight

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/healing/rows/archive"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/policy"
)

// traced is what was found in this node's own logs of a set that only it has:
// reading large logs takes long, and a rebuild that other guards refuse asks
// again and again.
type traced struct {
	set    string
	server string // its server_uuid
	log    string // the newest one then: logs that were begun again hold others
	at     time.Time
	took   time.Duration
	effect binlog.Effect
	err    error           // why not all of set was found
	undo   policy.Answer   // why the logs do not take it back; asked of a node that is to follow the primary
	tables []mysql.Changed // whose rows that would change
}

// What was found stands for a minute, and for long enough that most of the time
// nothing is read; what could not be found out, as without the engine's tool, is
// tried again sooner. The rebuild itself looks again.
const (
	tracedFor   = time.Minute
	untracedFor = 10 * time.Second
	tracedShare = 20
)

func (t traced) fresh() bool {
	least := tracedFor
	var never *archive.ImpossibleError
	if t.err != nil && !errors.As(t.err, &never) {
		least = untracedFor
	}
	return time.Since(t.at) < max(least, tracedShare*t.took)
}

// strays looks into what only this node has. Without data it is no obstacle;
// else it is asked whether it can be archived, where that is the policy.
func (g *gathering) strays() {
	set := g.f.Errant.Text
	if g.f.Errant.Open() != "" || set == "" || g.provision { // an empty server has nothing to look into
		return
	}
	t := g.trace(set)
	if t.err != nil && g.knownDataless(set) {
		t.err, t.effect = nil, binlog.Effect{Harmless: true, What: []string{"maintenance statements, checked earlier"}}
	}
	if g.f.Rejoin.Undo = t.undo; t.undo == policy.AnswerOf("", nil) { // what the server says may change any time
		g.f.Rejoin.Undo = policy.AnswerOf(g.s.Server.MayUndo(g.ctx, t.tables))
	}
	s := model.Strays{GTIDs: set, What: t.effect.What, Harmless: t.err == nil && t.effect.Harmless}
	again := archive.Reissued(set, g.f.Primary.Observation.Executed, g.f.Self)
	switch {
	case t.err != nil:
		s.Err = t.err.Error()
	case again != nil:
		s.Waits, s.WayOut = again.Error(), g.wayPast(set)
	case s.Harmless:
		s.Waits, s.WayOut = g.keepsIdentity(set)
	}
	if g.f.Strays = s; s.Spared() {
		g.f.Errant.Text = ""
		return
	}
	if !g.archives {
		return
	}
	err := t.err
	if err == nil {
		err = again
	}
	if err == nil {
		err = archive.AllLogged(t.effect)
	}
	var never *archive.ImpossibleError
	if errors.As(err, &never) {
		g.f.Archive = policy.AnswerOf(never.Reason, nil)
	} else {
		g.f.Archive = policy.AnswerOf("", err)
	}
}

// wayPast is how the primary of MariaDB comes to have numbered as far as set; empty where
// that is not known.
func (g *gathering) wayPast(set string) string {
	primary := g.f.Primary.Observation
	again, err := mysql.Reissuable(set, primary.Executed, g.f.Self)
	if err != nil {
		return ""
	}
	way, _ := mysql.WayPast(again, primary) // both sets were just read
	if primary.SemiSync.TooFewReplicas() {
		way = "the primary cannot commit, so first start another replica or turn semi-sync off (see `resilver status`); then: " + way
	}
	return way
}

// keepsIdentity is why the numbers of harmless transactions of MySQL are an obstacle, and
// what ends that: only a rebuild that never wipes gives the server another server_uuid.
func (g *gathering) keepsIdentity(set string) (why, way string) {
	if g.f.Self.Flavor == "mariadb" || !g.anew && !g.wiping {
		return "", ""
	}
	again, err := mysql.Reissuable(set, "", g.f.Self)
	if err != nil {
		return err.Error(), ""
	}
	if again == "" {
		return "", ""
	}
	return "the rebuilt server would reuse these GTIDs",
		"commit an empty transaction for each of these GTIDs on the primary: `SET gtid_next='GTID'; BEGIN; COMMIT; SET gtid_next='AUTOMATIC'`"
}

// trace finds out what the transactions of set do, as far as that is not known
// from before.
func (g *gathering) trace(set string) traced {
	now := traced{set: set, server: g.f.Self.ServerUUID, at: time.Now()}
	paths, err := g.paths()
	logs := binlog.LogsOf(g.f.Self.Datadir, paths, "log_bin", false)
	if err == nil && g.f.Self.LogBin {
		now.log, err = logs.Newest()
	}
	if err != nil {
		now.err = err
		return now
	}
	g.s.mu.Lock()
	was := g.s.traced
	g.s.mu.Unlock()
	kept := ""
	if was.server == now.server && was.fresh() && (!g.rejoin || was.undo.Asked || was.err != nil) && (was.log == now.log || logs.GoesOn(was.log)) {
		gone, err := g.sets.GTIDSubtract(g.ctx, was.set, set)
		switch {
		case was.set == set, err == nil && gone == "" && was.err == nil && !was.effect.Harmless:
			return was
		case err == nil && gone == "" && was.err == nil && !g.rejoin: // only what came since is looked for
			kept, now.at = was.set, was.at
		}
	}
	began := time.Now()
	now.err = g.find(paths, set, kept, &now)
	if now.took = time.Since(began); kept == "" {
		now.at = time.Now()
	} else if now.took += was.took; now.effect.Harmless {
		now.effect.What = slices.Concat(was.effect.What, now.effect.What)
	}
	g.s.mu.Lock()
	g.s.traced = now
	g.s.mu.Unlock()
	return now
}

// find reads the logs for what of set is not kept.
func (g *gathering) find(paths map[string]string, set, kept string, now *traced) error {
	ctx, cancel := context.WithTimeoutCause(g.ctx, mysqld.LogsTimeout, fmt.Errorf("timed out after %s", mysqld.LogsTimeout))
	defer cancel()
	last, err := g.s.Last()
	if err == nil && (last.ReadAt.IsZero() || last.Observation.ServerUUID != g.f.Self.ServerUUID) {
		err = errors.New("mysqld's command line and paths have not been read yet")
	}
	if err == nil && kept != "" {
		set, err = g.sets.GTIDSubtract(ctx, set, kept)
	}
	if err != nil {
		return err
	}
	t := archive.Trail{Datadir: g.f.Self.Datadir, Paths: paths,
		Self: g.f.Self, Primary: g.f.Primary.Observation, Then: g.s.WhenFound(g.f.Primary.Observation), Sets: g.sets,
		Objects: g.s.Server.Objects, AtPrimary: g.f.Primary.Contents,
		ObjectsThere: func(ctx context.Context) ([]string, error) { return g.s.Peers.Objects(ctx, g.role.Primary) }}
	found, err := t.Find(ctx, set, kept)
	if err != nil {
		return err
	}
	if now.effect, err = found.Effects(ctx); err == nil && g.rejoin {
		now.undoable(ctx, found)
	}
	return err
}
