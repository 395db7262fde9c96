package survey

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"

	"resilver/config/secret"
	"resilver/healing/archive"
	"resilver/healing/binlog"
	"resilver/watchdog"
	"resilver/watchdog/replica"
	"resilver/watchdog/replica/rowlog"
)

// rejoins: whether a node that is to follow the primary simply can.
func (g *gathering) rejoins() {
	if !g.f.Self.Reachable || g.f.Primary == nil || g.f.Errant.Open() != "" {
		return
	}
	if err := g.unseen(); err != nil {
		g.f.Rejoin.Lacks = watchdog.AnswerOf("", err)
		return
	}
	g.f.Rejoin.Lacks = watchdog.AnswerOf(g.sets.GTIDSubtract(g.ctx, g.f.Primary.Observation.Purged, g.f.Self.Executed))
	g.f.Rejoin.Crash = watchdog.AnswerOf(g.crashed(g.f.Strays.GTIDs))
}

// crashed says why the tables may not be what the server has executed: what it has written
// itself since is named own.
func (g *gathering) crashed(own string) (string, error) {
	if !g.f.Self.LogBin {
		return "it keeps no binary log, which would tell whether it has crashed", nil
	}
	paths, err := g.paths()
	if err != nil {
		return "", err
	}
	mine, err := binlog.Within(g.f.Self.Flavor, own, g.s.WhenFound(g.f.Primary.Observation).Executed)
	if err != nil {
		return "", err
	}
	again, err := binlog.LogsOf(g.f.Self.Datadir, paths, "log_bin", false).Crashed(g.ctx, mine, g.s.Server.ClosedLog)
	unsure := errors.Is(err, rowlog.ErrEncrypted)
	if err != nil && !unsure || again.IsZero() {
		return "", err
	}
	last, err := g.s.Last()
	why := last.MayLack(again)
	if err == nil && unsure && why != "" {
		return "", fmt.Errorf("its binary logs are encrypted, and do not tell whether this was before it last served as the primary: %s", why)
	}
	return why, err
}

// undoable notes why the logs do not take back what only this node has, or which rows that
// would change.
func (t *traced) undoable(ctx context.Context, found *archive.Found) {
	undo, err := found.Undo(ctx)
	if never, is := errors.AsType[*archive.ImpossibleError](err); is {
		t.undo = watchdog.AnswerOf(never.Reason, nil)
		return
	}
	if t.undo = watchdog.AnswerOf("", err); err != nil {
		return
	}
	if t.tables = undo.Tables(); len(undo.Changes) > 0 {
		t.deed.What = undo.Rows()
	}
}

// NextSource is what a node replicates with from the primary on record: by the account that
// it has, or that of mysql.replication, or of another replica, whichever the primary lets in.
func (o *Options) NextSource(ctx context.Context, self watchdog.Observation, primary *watchdog.PeerState, v watchdog.View) (replica.SourceConfig, error) {
	if primary == nil || !primary.Observation.Reachable {
		return replica.SourceConfig{}, errors.New("the primary does not say where it is")
	}
	var refused []error
	try := func(c replica.SourceConfig, err error) (replica.SourceConfig, bool) {
		if err == nil {
			err = o.Server.TryLogin(ctx, c)
		}
		if err != nil {
			refused = append(refused, err)
		}
		return c, err == nil
	}
	with := func(user string, password secret.Secret) (replica.SourceConfig, error) {
		return o.firstSource(ctx, primary, user, password)
	}
	if self.Source() != nil { // its delay, its filters and the like stay
		own, err := o.Server.SourceConfig(ctx)
		if own, err = at(own, primary.Observation.Address, err); err != nil {
			return own, err
		}
		if c, ok := try(o.WithPassword(own), nil); ok {
			return c, nil
		}
		with = func(user string, password secret.Secret) (replica.SourceConfig, error) {
			own.User, own.Password = user, password
			return own, nil
		}
	}
	if o.User != "" && !o.Password.IsZero() {
		if c, ok := try(with(o.User, o.Password)); ok {
			return c, nil
		}
	}
	for _, node := range slices.Sorted(maps.Keys(v.Nodes)) {
		if n := v.Nodes[node]; node == v.Self || node == primary.Report.Node || !n.Alive || n.Channels == 0 {
			continue
		}
		a, err := o.Account(ctx, node)
		if err == nil && a.User == "" {
			continue
		}
		if err != nil {
			refused = append(refused, err)
		} else if c, ok := try(with(a.User, secret.New(a.Password))); ok {
			return c, nil
		}
	}
	err := errors.Join(refused...)
	if err == nil || !slices.ContainsFunc(refused, func(err error) bool { return !errors.Is(err, replica.ErrRefused) }) {
		err = fmt.Errorf("%w that the primary lets in: set mysql.replication (%w)", errAccount, errors.Join(err, errors.New("no other replica has told one")))
	}
	return replica.SourceConfig{}, err
}

// at is a source configuration with another address.
func at(c replica.SourceConfig, address string, err error) (replica.SourceConfig, error) {
	if err == nil {
		var port string
		if c.Host, port, err = net.SplitHostPort(address); err == nil {
			c.Port, err = strconv.Atoi(port)
		}
	}
	return c, err
}
