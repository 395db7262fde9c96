package sandbox

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql"
)

// TestStartOptions is a staged copy and what it is held against.
type TestStartOptions struct {
	Options
	// Datadir is the staged copy, directly in Area, its owner already right.
	Datadir string
	// Connect opens this node's own account at the socket of a private server.
	Connect func(socket string) (*mysql.Server, error)
	// Reported is the GTID set reported with the backup, empty for CLONE; a
	// copy of MariaDB is nothing without it.
	Reported string
	// Replicated says that the donor is a replica, and Reported its place in
	// the source's history.
	Replicated bool
	// DonorExecuted is what the donor had executed, read after the copy ended.
	DonorExecuted string
	// Compare, where it is set, holds the copy against the primary's data, and
	// may have it replicate to that end (Outward). What the copy has executed is
	// more then.
	Compare func(ctx context.Context, db *mysql.Server) error
	// CheckSchema holds what was made by SQL in the copy against the primary; nil: it is not compared.
	CheckSchema func(ctx context.Context, db *mysql.Server) error
	// AnyEngine lets tables pass that the copy has brought over empty.
	AnyEngine bool
	// ReadOnlyByManager says that the copy will be started closed to writers, whatever
	// its option files say.
	ReadOnlyByManager bool
}

// TestStartResult is a copy that passed.
type TestStartResult struct {
	Executed      string // its GTID set, as the rebuilt server will have it
	GTIDsRestored bool   // that set had to be restored from the reported one
	Events        int    // events of the primary that were enabled
	// ExternalTablespaces are the tablespaces that lie in the covers, by the paths that
	// the server has for them.
	ExternalTablespaces []string
	// Persisted is what mysqld-auto.cnf said before the copy was closed.
	Persisted mysql.Persisted
	// Kept is what of Extensions the copy has now, and Foreign are the tables of schema
	// mysql that do not say it.
	Kept, Foreign []string
	// MaintenanceErr is why Options.Maintenance cannot log in to the clone. It does not fail the test-start.
	MaintenanceErr error
}

// TestStart boots the staged copy sealed and makes it fit to be the live one:
// nothing of the donor's replication is left in it, its GTID state is right,
// the primary's events are disabled, it will start closed, and this node's own
// account can log in. It is shut down cleanly and on disk afterwards. After an
// error the copy is of no use; no process of it is left.
func TestStart(ctx context.Context, o TestStartOptions) (TestStartResult, error) {
	if o.Connect == nil {
		return TestStartResult{}, errors.New("test-start: Connect is required")
	}
	s, err := StartOnCopy(ctx, o.Options, o.Datadir)
	if err != nil {
		return TestStartResult{}, err
	}
	out, err := o.prepareClone(ctx, s)
	if err != nil {
		return TestStartResult{}, errors.Join(err, s.Kill())
	}
	if err := s.Shutdown(ctx); err != nil {
		return TestStartResult{}, err
	}
	if err := syncFS(o.Datadir); err != nil {
		return TestStartResult{}, err
	}
	return out, nil
}

// prepareClone does to the booted copy what must be done before it is trusted.
func (o *TestStartOptions) prepareClone(ctx context.Context, s *Server) (TestStartResult, error) {
	db, err := o.Connect(s.Socket())
	if err != nil {
		return TestStartResult{}, fmt.Errorf("connect to the clone: %w", err)
	}
	defer func() { _ = db.Disconnect() }()
	executed, err := db.Executed(ctx)
	if errors.Is(err, mysql.ErrDenied) {
		return TestStartResult{}, fmt.Errorf("the sidecar cannot log in to the clone, which has the donor's accounts: %w", err)
	}
	if err != nil {
		return TestStartResult{}, err
	}
	if err := o.checkStartsReadOnly(ctx, db); err != nil {
		return TestStartResult{}, err
	}
	if err := o.resetReplication(ctx, db); err != nil {
		return TestStartResult{}, err
	}
	var out TestStartResult
	out.Kept, out.Foreign = o.checkExtensions(ctx, db)
	if out.ExternalTablespaces, err = o.checkTables(ctx, db); err != nil {
		return TestStartResult{}, err
	}
	if out.Events, err = db.DisableEvents(ctx); err != nil {
		return TestStartResult{}, err
	}
	if executed, out.GTIDsRestored, err = o.restoreGTIDs(ctx, db, executed); err != nil {
		return TestStartResult{}, err
	}
	if out.Persisted, err = db.PersistOffline(ctx); err != nil {
		return TestStartResult{}, err
	}
	out.Executed, err = checkGTIDsUnchanged(ctx, db, executed)
	if err == nil && o.CheckSchema != nil {
		err = s.whileRunning(ctx, func(ctx context.Context) error { return o.CheckSchema(ctx, db) })
	}
	if err == nil && o.Compare != nil {
		err = o.compareWithPrimary(ctx, s, db, &out)
	}
	if err == nil && !o.Maintenance.IsZero() {
		out.MaintenanceErr = db.CheckMaintenanceLogin(ctx, o.Maintenance)
	}
	return out, err
}

// compareWithPrimary does once more what has to be done to a copy that has replicated.
func (o *TestStartOptions) compareWithPrimary(ctx context.Context, s *Server, db *mysql.Server, out *TestStartResult) error {
	if err := s.whileRunning(ctx, func(ctx context.Context) error { return o.Compare(ctx, db) }); err != nil {
		return err
	}
	if err := o.resetReplication(ctx, db); err != nil {
		return err
	}
	more, err := db.DisableEvents(ctx)
	if err != nil {
		return err
	}
	out.Events += more
	if out.ExternalTablespaces, err = o.checkTables(ctx, db); err != nil {
		return err
	}
	before := out.Executed
	if out.Executed, err = db.Executed(ctx); err != nil {
		return err
	}
	lost, err := gtidset.Subtract(before, out.Executed)
	if err == nil && lost != "" {
		err = fmt.Errorf("the clone lost GTIDs %s during the checksum comparison", lost)
	}
	return err
}

// checkTables looks into the copy for tables that it has brought over empty, and for
// tablespaces outside it, which can be in covers only: what the donor and the
// primary held was asked before it was taken.
func (o *TestStartOptions) checkTables(ctx context.Context, db *mysql.Server) (scattered []string, err error) {
	held, err := db.Contents(ctx)
	if err == nil && len(held.Engines) > 0 && !o.AnyEngine {
		err = fmt.Errorf("non-InnoDB tables were cloned without their rows: %s: convert them to InnoDB, or pass --override engines", strings.Join(held.Engines, ", "))
	}
	if err != nil {
		return nil, err
	}
	for _, path := range held.ExternalTablespaces {
		dir, err := filepath.EvalSymlinks(filepath.Dir(path))
		if err != nil || !slices.ContainsFunc(o.BindMounts, func(c BindMount) bool { return dir == c.Target }) {
			return nil, fmt.Errorf("the clone has an external tablespace that did not exist when the rebuild began: %s", path)
		}
	}
	return held.ExternalTablespaces, nil
}

// restoreGTIDs restores the GTID state where that is needed, and returns the set that
// the copy has then.
func (o *TestStartOptions) restoreGTIDs(ctx context.Context, db *mysql.Server, executed string) (set string, restored bool, err error) {
	if detectEngine(o.Paths).alwaysRestoresGTIDs {
		set, err = o.mariaDBGTIDState(executed)
		restored = true
	} else {
		set = o.Reported
		restored, err = GTIDRule(GTIDSets{Executed: executed, Reported: o.Reported, Donor: o.DonorExecuted})
	}
	if err != nil || !restored {
		return executed, false, err
	}
	if err := db.SetGTIDExecuted(ctx, set); err != nil {
		return "", false, err
	}
	set, err = db.Executed(ctx)
	return set, true, err
}

// mariaDBGTIDState is the set that a copy of MariaDB gets: its position, and what of
// the donor's history lies before that.
func (o *TestStartOptions) mariaDBGTIDState(executed string) (string, error) {
	sets := GTIDSets{Executed: executed, Reported: o.Reported, Replicated: o.Replicated, Donor: o.DonorExecuted}
	at, err := PositionRule(sets)
	if err != nil {
		return "", err
	}
	if at != o.Reported {
		o.Logger.Info("the clone is ahead of the position that the backup reported", "position", at, "reported", o.Reported)
	}
	return gtidset.At(o.DonorExecuted, at)
}

// checkStartsReadOnly wants the option files, as they are now, to say that the copy
// comes up closed to writers, where nothing else can. The live server only
// knows what they said when it was started.
func (o *TestStartOptions) checkStartsReadOnly(ctx context.Context, db *mysql.Server) error {
	if !detectEngine(o.Paths).lacksPersistedReadOnly || o.ReadOnlyByManager {
		return nil
	}
	why, err := db.StartsReadOnly(ctx)
	if err != nil {
		return err
	}
	if why != "" {
		return fmt.Errorf("the clone would start writable: %s", why)
	}
	return nil
}

// resetReplication removes what the donor's copy knows of its own source.
func (o *TestStartOptions) resetReplication(ctx context.Context, db *mysql.Server) error {
	if err := db.ResetSource(ctx); err != nil {
		return err
	}
	_, err := db.SourceConfig(ctx)
	switch {
	case errors.Is(err, mysql.ErrNotReplica):
		return nil
	case err == nil:
		return errors.New("the clone still has the donor's replication settings after a reset")
	}
	return err
}

// checkGTIDsUnchanged reads the copy's set again: nothing that was done may have made a
// transaction of its own.
func checkGTIDsUnchanged(ctx context.Context, db *mysql.Server, want string) (string, error) {
	now, err := db.Executed(ctx)
	if err != nil {
		return "", err
	}
	same, err := gtidset.Equal(now, want)
	if err != nil {
		return "", err
	}
	if !same {
		return "", fmt.Errorf("the clone's gtid_executed changed during the test-start from %s to %s", want, now)
	}
	return now, nil
}

// syncFS writes the file system of dir to disk: the files that CLONE or a
// backup tool made were never synced.
func syncFS(dir string) error {
	f, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return fmt.Errorf("sync the clone: %w", err)
	}
	defer func() { _ = f.Close() }()
	if err := unix.Syncfs(int(f.Fd())); err != nil {
		return fmt.Errorf("sync the clone: %w", err)
	}
	return nil
}
