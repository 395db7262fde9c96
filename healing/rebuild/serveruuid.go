package rebuild

import (
	"crypto/rand"
	"errors"
	"fmt"

	"resilver/healing/node/datadir"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rows/archive"
	"resilver/watchdog/mysql"
)

// checkGTIDReuse holds what was archived against the rehearsed copy.
func (r *Rebuild) checkGTIDReuse(set string) error {
	if err := archive.CheckGTIDReuse(set, r.journal.Executed, r.facts.Self); err != nil {
		return outcomef(errCancelled, "safety check errant: %w", err)
	}
	return nil
}

// preventGTIDReuse gives the rebuilt server another server_uuid where its own
// numbers would be given twice; MariaDB has none, and it is refused.
func (r *Rebuild) preventGTIDReuse(set string, t archive.Finder) error {
	copied := r.journal.Executed
	if copied == "" {
		copied = t.Primary.Executed
	}
	again, err := mysql.ReusableGTIDs(set, copied, t.Self)
	if err != nil || again == "" {
		return err
	}
	if t.Self.Flavor == "mariadb" {
		return archive.CheckGTIDReuse(set, copied, t.Self)
	}
	return r.assignNewUUID()
}

// assignNewUUID chooses another server_uuid, once for all, and writes it into the copy
// where that is there already.
func (r *Rebuild) assignNewUUID() error {
	if r.journal.Flavor == "mariadb" || r.journal.NewUUID != "" {
		return r.writeUUID()
	}
	uuid, err := newUUID()
	if err == nil {
		err = r.updateJournal(func(j *journal.Journal) { j.NewUUID = uuid })
	}
	if err != nil {
		return err
	}
	r.log.Info("assigning a new server_uuid to the rebuilt server", "was", r.journal.UUID, "server_uuid", uuid)
	return r.writeUUID()
}

// writeUUID puts a new server_uuid into the copy, in the place of the one that
// it got from the live datadir.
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

// autoCnf is where MySQL has its server_uuid.
const autoCnf = "auto.cnf"

func autoCnfContents(uuid string) []byte { return []byte("[auto]\nserver-uuid=" + uuid + "\n") }

// newUUID is a random one (RFC 9562, version 4).
func newUUID() (string, error) {
	b := make([]byte, 16)
	if _, err := rand.Read(b); err != nil {
		return "", err
	}
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:]), nil
}
