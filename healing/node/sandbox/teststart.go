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

// TestStartOptions describes a clone and the checks that it must pass.
type TestStartOptions struct {
	Options
	// Datadir is the clone. It must be directly inside StagingArea, and belong to mysqld's user.
	Datadir string
	// Connect logs in to a temporary mysqld with the sidecar's account.
	Connect func(socket string) (*mysql.Server, error)
	// ReportedGTIDs is the GTID set that the backup tool reported. It is empty for CLONE, and required for MariaDB.
	ReportedGTIDs string
	// DonorIsReplica is set if the donor is a replica. ReportedGTIDs is then its position in its source's history.
	DonorIsReplica bool
	// DonorExecuted is what the donor had executed after the clone was taken.
	DonorExecuted string
	// Compare, if set, compares the clone's data with the primary's. It may let the clone replicate for that (see
	// [Options.ReplicaServerID]), which adds to the clone's GTID set.
	Compare func(ctx context.Context, db *mysql.Server) error
	// CheckSchema, if set, compares the clone's schema objects with the primary's.
	CheckSchema func(ctx context.Context, db *mysql.Server) error
	// Inspect, if set, reads from the clone before Compare lets it replicate.
	Inspect func(ctx context.Context, db *mysql.Server) error
	// Encrypted is set if the donor encrypts data. Without a key store, a server cannot tell that from the clone.
	Encrypted bool
	// AllowNonInnoDB accepts non-InnoDB tables, which were cloned without their rows.
	AllowNonInnoDB bool
	// ReadOnlyByManager is set if the service manager will start the clone read-only, whatever the option files say.
	ReadOnlyByManager bool
	// Restore is set if Datadir is an unpacked backup. ReportedGTIDs and the donor's values are then ignored.
	Restore *Restore
}

// TestStartResult describes a clone that has passed its test-start.
type TestStartResult struct {
	// Executed is the GTID set that the rebuilt server will have.
	Executed string
	// GTIDsRestored is set if that set had to be restored from the reported one.
	GTIDsRestored bool
	// DisabledEvents is the number of the primary's scheduled events that were enabled in the clone, and are now disabled.
	DisabledEvents int
	// ExternalTablespaces are the tablespaces inside the bind mounts, by the paths at which the server sees them.
	ExternalTablespaces []string
	// Persisted is what mysqld-auto.cnf contained before the clone was configured to start read-only.
	Persisted mysql.Persisted
	// KeptExtensions lists the entries of Options.Extensions that the clone now has.
	KeptExtensions []string
	// DifferingTables lists the tables of the mysql schema that still differ from Options.Extensions.
	DifferingTables []string
	// MaintenanceErr is why Options.Maintenance cannot log in to the clone. It does not fail the test-start.
	MaintenanceErr error
}

// TestStart starts a clone in isolation, validates it, and prepares it to become the live datadir. On success, the
// sidecar's account can log in, the donor's replication settings are gone, the GTID state is correct, the primary's events
// are disabled, and the server will start read-only. The clone has then been shut down cleanly and synced to disk.
//
// After an error the clone must be discarded. No process is left running.
func TestStart(ctx context.Context, opts TestStartOptions) (TestStartResult, error) {
	if opts.Connect == nil {
		return TestStartResult{}, errors.New("test-start: Connect is required")
	}
	if opts.Restore != nil {
		if err := opts.prepareRestore(); err != nil {
			return TestStartResult{}, err
		}
	}

	server, err := StartOnClone(ctx, opts.Options, opts.Datadir)
	if err != nil {
		return TestStartResult{}, err
	}
	result, err := opts.prepareAndVerify(ctx, server)
	if err != nil {
		return TestStartResult{}, errors.Join(err, server.Kill())
	}

	if err := server.Shutdown(ctx); err != nil {
		return TestStartResult{}, err
	}
	if err := syncFS(opts.Datadir); err != nil {
		return TestStartResult{}, err
	}
	return result, nil
}

// prepareClone prepares a clone to become the live datadir. db is the temporary mysqld that runs on it. prepareClone
// removes the donor's replication settings, checks the clone's plugins and tables, disables its events, and corrects
// its GTID state. It also makes sure that the next start is read-only. It fails if these steps have created GTIDs.
func (o *TestStartOptions) prepareClone(ctx context.Context, db *mysql.Server) (TestStartResult, error) {
	executed, err := db.ExecutedGTIDs(ctx)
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

	var result TestStartResult
	result.KeptExtensions, result.DifferingTables = o.compareExtensions(ctx, db)
	if result.ExternalTablespaces, err = o.checkTables(ctx, db); err != nil {
		return TestStartResult{}, err
	}

	if result.DisabledEvents, err = db.DisableEvents(ctx); err != nil {
		return TestStartResult{}, err
	}
	if executed, result.GTIDsRestored, err = o.restoreGTIDs(ctx, db, executed); err != nil {
		return TestStartResult{}, err
	}
	if result.Persisted, err = db.PersistOfflineMode(ctx); err != nil {
		return TestStartResult{}, err
	}

	result.Executed, err = checkGTIDsUnchanged(ctx, db, executed)
	return result, err
}

// prepareAndVerify connects to the temporary mysqld that runs on a clone, and prepares the clone to become the live
// datadir. It then runs up to three checks, if o has them. CheckSchema checks the schema. Compare compares the data
// with the primary's. The last check tests the host's maintenance login, such as Debian's debian-sys-maint. A failure
// of that login is only noted in the result.
func (o *TestStartOptions) prepareAndVerify(ctx context.Context, server *Server) (TestStartResult, error) {
	db, err := o.Connect(server.Socket())
	if err != nil {
		return TestStartResult{}, fmt.Errorf("connect to the clone: %w", err)
	}
	defer func() { _ = db.Disconnect() }()

	if o.Restore != nil {
		if err := o.Restore.checkAccounts(ctx, server, db); err != nil {
			return TestStartResult{}, err
		}
	}
	result, err := o.prepareClone(ctx, db)
	if err != nil {
		return TestStartResult{}, err
	}

	if o.CheckSchema != nil {
		err := server.whileRunning(ctx, func(ctx context.Context) error { return o.CheckSchema(ctx, db) })
		if err != nil {
			return TestStartResult{}, err
		}
	}
	if o.Inspect != nil {
		if err := o.Inspect(ctx, db); err != nil {
			return TestStartResult{}, err
		}
	}
	if o.Compare != nil {
		if err := o.compareWithPrimary(ctx, server, db, &result); err != nil {
			return TestStartResult{}, err
		}
	}
	if !o.Maintenance.IsZero() {
		result.MaintenanceErr = db.CheckMaintenanceLogin(ctx, o.Maintenance)
	}
	return result, nil
}

// compareWithPrimary compares the clone's data with the primary's, by calling o.Compare. The clone may replicate during
// the comparison. That can leave it with replication settings, enabled events and new tables. So compareWithPrimary
// then resets replication, disables events and checks the tables again, and updates result. It fails if the clone has
// lost GTIDs.
func (o *TestStartOptions) compareWithPrimary(ctx context.Context, server *Server, db *mysql.Server, result *TestStartResult) error {
	if err := server.whileRunning(ctx, func(ctx context.Context) error { return o.Compare(ctx, db) }); err != nil {
		return err
	}

	if err := o.resetReplication(ctx, db); err != nil {
		return err
	}
	disabled, err := db.DisableEvents(ctx)
	if err != nil {
		return err
	}
	result.DisabledEvents += disabled
	if result.ExternalTablespaces, err = o.checkTables(ctx, db); err != nil {
		return err
	}

	executedBefore := result.Executed
	if result.Executed, err = db.ExecutedGTIDs(ctx); err != nil {
		return err
	}
	lost, err := gtidset.Subtract(executedBefore, result.Executed)
	if err != nil {
		return err
	}
	if lost != "" {
		return fmt.Errorf("the clone lost GTIDs %s during the checksum comparison", lost)
	}
	return nil
}

// checkTables returns the clone's tablespaces outside its datadir, and fails unless all are in the directories of
// o.BindMounts. Unless o.AllowNonInnoDB is set, it also fails if non-InnoDB tables were cloned without their rows. The
// donor and the primary passed both checks before the clone was taken, but may have changed since. If the clone is
// encrypted, it checks that this node's keys decrypt every table.
func (o *TestStartOptions) checkTables(ctx context.Context, db *mysql.Server) (externalTablespaces []string, err error) {
	contents, err := db.Contents(ctx)
	if err != nil {
		return nil, err
	}
	if o.Encrypted || len(contents.Encrypted) > 0 {
		if err := db.CheckTablesReadable(ctx); err != nil {
			return nil, err
		}
	}
	if len(contents.UnclonableTables) > 0 && !o.AllowNonInnoDB {
		return nil, fmt.Errorf("non-InnoDB tables were cloned without their rows: %s: convert them to InnoDB, or pass --override engines",
			strings.Join(contents.UnclonableTables, ", "))
	}

	for _, path := range contents.ExternalTablespaces {
		dir, err := filepath.EvalSymlinks(filepath.Dir(path))
		if err != nil || !slices.ContainsFunc(o.BindMounts, func(mount BindMount) bool { return dir == mount.Target }) {
			return nil, fmt.Errorf("the clone has an external tablespace that did not exist when the rebuild began: %s", path)
		}
	}
	return contents.ExternalTablespaces, nil
}

// checkStartsReadOnly fails if the option files would make a MariaDB clone start writable once it is the live datadir.
// It asks the temporary mysqld on the clone (db), because the live server knows only what the files contained at its
// own start. It checks nothing on MySQL, where read_only can be persisted in the datadir. It also checks nothing if the
// service manager forces a read-only start.
func (o *TestStartOptions) checkStartsReadOnly(ctx context.Context, db *mysql.Server) error {
	if !detectEngine(o.Paths).lacksPersistedReadOnly || o.ReadOnlyByManager {
		return nil
	}

	whyWritable, err := db.WhyNotReadOnlyAtStart(ctx)
	if err != nil {
		return err
	}
	if whyWritable != "" {
		return fmt.Errorf("the clone would start writable: %s", whyWritable)
	}
	return nil
}

// resetReplication removes the clone's replication settings, and verifies that they are gone.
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

// syncFS flushes the file system that contains dir. The files that CLONE or a backup tool wrote have not been synced.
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
