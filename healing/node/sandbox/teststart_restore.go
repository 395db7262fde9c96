package sandbox

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql"
	"resilver/watchdog/sys/asuser"
)

// Restore describes an unpacked backup that a test-start prepares to become the primary. Such data has no donor, and may
// come from another cluster. The test-start changes it, so after an error the backup must be unpacked again.
type Restore struct {
	// Executed is the GTID set in the backup's manifest. The data must have exactly that.
	Executed string
	// Marker is added to the data's GTIDs as purged, so that a replica that lacks it cannot replicate from this data. On
	// MySQL it is a GTID that the backup lacks, such as UUID:1 with the new server_uuid. On MariaDB it is one GTID for each
	// domain, with a higher sequence number than any server has reached.
	Marker string
	// Accounts replace the backup's accounts of the same user names before the sidecar logs in.
	Accounts []mysql.AccountDefinition
}

// markedGTIDs returns the backup's GTID set together with the marker. It fails for a marker that would let a replica in.
func (r *Restore) markedGTIDs() (string, error) {
	var executed, marker gtidset.Set
	if err := gtidset.ParseAll(gtidset.Texts{&executed: r.Executed, &marker: r.Marker}); err != nil {
		return "", fmt.Errorf("GTID check: %w", err)
	}

	marked := executed.Union(marker)
	if r.Marker == "" || marker.Subtract(executed).String() != marker.String() {
		return "", fmt.Errorf("GTID check: the restore marker %q must consist of GTIDs that the backup (%s) lacks", r.Marker, r.Executed)
	}
	if !gtidset.IsMySQL(r.Marker) && marked.Position().String() != marker.String() {
		return "", fmt.Errorf("GTID check: the restore marker %s must have the highest sequence number in each domain of the backup (%s)",
			r.Marker, r.Executed)
	}
	return marked.String(), nil
}

// prepareRestore checks o.Restore, and does what must precede the start of the temporary mysqld.
func (o *TestStartOptions) prepareRestore() error {
	if _, err := o.Restore.markedGTIDs(); err != nil {
		return err
	}
	o.firstSQL = mysql.ReplaceAccountsSQL(o.Restore.Accounts)

	if !detectEngine(o.Paths).alwaysRestoresGTIDs {
		return nil
	}
	if err := asuser.With(o.Datadir, o.Restore.removeBinlogs); err != nil {
		return fmt.Errorf("remove the backup's binary logs: %w", err)
	}
	return nil
}

// binlogName matches the file name of a binary log, and captures its base name.
var binlogName = regexp.MustCompile(`^(.+)\.\d{6,}$`)

// removeBinlogs removes the binary logs of a MariaDB backup, with their index and state files. RESET MASTER would miss
// them, because they are named after the node that made the backup. It fails if they have GTIDs that the manifest lacks.
func (r *Restore) removeBinlogs(data *asuser.Dir) error {
	names, err := data.Names()
	if err != nil {
		return err
	}

	var patterns []string
	for _, index := range names {
		if filepath.Ext(index) != ".index" {
			continue
		}
		logs, err := readWords(data, index)
		if err != nil {
			return err
		}

		patterns = append(patterns, quote.Glob(index))
		for _, log := range logs {
			match := binlogName.FindStringSubmatch(filepath.Base(log))
			if match == nil {
				continue
			}
			stateFile := match[1] + ".state"
			if slices.Contains(names, stateFile) {
				if err := r.checkBinlogState(data, stateFile); err != nil {
					return err
				}
			}
			patterns = append(patterns, quote.Glob(match[0]), quote.Glob(match[0]+".idx"), quote.Glob(stateFile))
		}
	}
	return removeMatching(data, patterns)
}

// checkBinlogState fails if the file in which MariaDB has saved gtid_binlog_state has GTIDs that the manifest lacks.
func (r *Restore) checkBinlogState(data *asuser.Dir, stateFile string) error {
	gtids, err := readWords(data, stateFile)
	if err != nil {
		return err
	}
	logged := strings.Join(gtids, ",")
	within, err := gtidset.Subset(logged, r.Executed)
	if err == nil && !within {
		err = r.mismatchError(logged)
	}
	return err
}

// readWords returns the words of a small file.
func readWords(dir *asuser.Dir, name string) ([]string, error) {
	const maxBytes = 1 << 20
	text, err := dir.Read(name, maxBytes)
	return strings.Fields(string(text)), err
}

func (r *Restore) mismatchError(executed string) error {
	return fmt.Errorf("GTID check: the backup's data has executed %q, but its manifest says %q", executed, r.Executed)
}

// checkAccounts fails unless the temporary mysqld has the accounts of r. mysqld starts even if its init file has failed.
func (r *Restore) checkAccounts(ctx context.Context, server *Server, db *mysql.Server) error {
	var users []string
	for _, account := range r.Accounts {
		if !account.Role {
			users = append(users, account.User)
		}
	}
	log := server.work.paths.errorLog()

	found, err := db.AccountDefinitions(ctx, users)
	if errors.Is(err, mysql.ErrDenied) {
		return fmt.Errorf("the sidecar cannot log in to the restored data after replacing its accounts: %w (log: %s)", err, log)
	}
	if err != nil {
		return err
	}
	for _, account := range r.Accounts {
		if !slices.ContainsFunc(found, account.Equal) {
			return fmt.Errorf("the account %s was not replaced in the restored data (log: %s)", account, log)
		}
	}
	return nil
}

// checkData returns the manifest's GTID set, and fails unless it agrees with executed, which the server reports.
func (r *Restore) checkData(executed string) (gtidset.Set, error) {
	manifest, err := gtidset.Parse(r.Executed)
	if err != nil {
		return manifest, err
	}
	// Without its binary logs, MariaDB knows only the last GTID of each domain.
	equal, err := gtidset.Equal(executed, manifest.Position().String())
	if err == nil && !equal {
		err = r.mismatchError(executed)
	}
	return manifest, err
}

// addMarker checks that the data has the manifest's GTIDs, and adds the marker. It returns the resulting set.
func (r *Restore) addMarker(ctx context.Context, db *mysql.Server, executed string) (string, error) {
	if _, err := r.checkData(executed); err != nil {
		return "", err
	}

	marked, err := r.markedGTIDs()
	if err != nil {
		return "", err
	}
	if err := db.SetGTIDExecuted(ctx, marked); err != nil {
		return "", err
	}
	return db.ExecutedGTIDs(ctx)
}
