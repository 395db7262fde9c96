package rebuild

import (
	"errors"
	"uuid"

	"resilver/healing/node/datadir"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rows/archive"
	"resilver/watchdog/mysql"
)

// checkGTIDReuse returns an error that cancels the rebuild if the server, once it runs on the clone, would assign any
// of errantGTIDs to new transactions.
func (r *Rebuild) checkGTIDReuse(errantGTIDs string) error {
	if err := archive.CheckGTIDReuse(errantGTIDs, r.journal.Executed, r.facts.Self); err != nil {
		return outcomef(errCancelled, "safety check errant: %w", err)
	}
	return nil
}

// preventGTIDReuse gives the rebuilt server a new server_uuid if it would otherwise assign any of errantGTIDs to new
// transactions. MariaDB has no server_uuid, so on MariaDB it returns an error instead.
func (r *Rebuild) preventGTIDReuse(errantGTIDs string, finder archive.Finder) error {
	cloneGTIDs := r.journal.Executed
	if cloneGTIDs == "" {
		cloneGTIDs = finder.Primary.Executed
	}
	reusable, err := mysql.ReusableGTIDs(errantGTIDs, cloneGTIDs, finder.Self)
	if err != nil || reusable == "" {
		return err
	}
	if finder.Self.Flavor == "mariadb" {
		return archive.CheckGTIDReuse(errantGTIDs, cloneGTIDs, finder.Self)
	}
	return r.assignNewUUID()
}

// assignNewUUID chooses a new server_uuid, at most once per rebuild, and writes it into the clone if the clone exists
// already. MariaDB has no server_uuid, so none is chosen for it.
func (r *Rebuild) assignNewUUID() error {
	if r.journal.Flavor == "mariadb" || r.journal.NewUUID != "" {
		return r.writeUUID()
	}
	serverUUID := uuid.NewV4().String()
	if err := r.updateJournal(func(j *journal.Journal) { j.NewUUID = serverUUID }); err != nil {
		return err
	}
	r.log.Info("assigning a new server_uuid to the rebuilt server", "was", r.journal.UUID, "server_uuid", serverUUID)
	return r.writeUUID()
}

// writeUUID writes the new server_uuid into the clone's auto.cnf, in place of the live server's. It does nothing if no
// new server_uuid was chosen, or if there is no clone yet.
func (r *Rebuild) writeUUID() error {
	if r.journal.NewUUID == "" || r.journal.Staged.Ino == 0 {
		return nil
	}
	written := false
	err := datadir.EditFile(r.journal.Staged, autoCnf, func([]byte) []byte {
		written = true
		return autoCnfContents(r.journal.NewUUID)
	})
	if err == nil && !written {
		err = errors.New("cannot set a new server_uuid: the clone has no auto.cnf")
	}
	return err
}

// autoCnf is the file in which MySQL stores its server_uuid.
const autoCnf = "auto.cnf"

// autoCnfContents returns the contents of an auto.cnf file that sets MySQL's server_uuid to uuid.
func autoCnfContents(uuid string) []byte { return []byte("[auto]\nserver-uuid=" + uuid + "\n") }
