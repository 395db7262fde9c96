package mysqlsim

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"resilver/watchdog/mysql/mysqlsim/sqleval"
)

// cloneImage is a consistent copy of a server's data.
type cloneImage struct {
	Records []record
	GTIDs   string
}

// Clone copies a consistent datadir from the server at the other end of conn into dir, and returns its GTIDs:
// gtid_executed on MySQL, and a position on MariaDB. It needs no account, and closes conn.
//
// As after CLONE or mariadb-backup, the copy has no binary logs, auto.cnf, mysqld-auto.cnf or master.info. MySQL's has
// the donor's replication settings, and MariaDB's the donor's gtid_slave_pos. A backup tool's own files are not written.
func Clone(conn net.Conn, dir string) (gtids string, err error) {
	donor := newWire(context.Background(), conn)
	defer func() { _ = donor.Close() }()
	if err := donor.logIn("backup", "", pluginBackup); err != nil {
		return "", fmt.Errorf("log in to the donor: %w", err)
	}
	image, err := fetchImage(donor)
	if err != nil {
		return "", fmt.Errorf("read the donor's data: %w", err)
	}
	return image.GTIDs, writeDatadir(dir, image.Records)
}

func fetchImage(donor *wire) (image cloneImage, err error) {
	_ = donor.SetReadDeadline(time.Time{})
	if err := donor.send([]byte{comClone}); err != nil {
		return image, err
	}
	if err = donor.readJSON(0, &image); err == nil && len(image.Records) == 0 {
		err = errMalformed
	}
	return image, err
}

// serveClone sends a copy. Like both real tools, it waits for the commits in progress.
func (ss *session) serveClone() error {
	s := ss.server
	if !ss.account.has("BACKUP_ADMIN") {
		return ss.respond(reply{}, errNeedsSuper)
	}
	ss.command = "Query"
	if err := ss.blockCommits(); err != nil {
		return ss.respond(reply{}, err)
	}

	image := cloneImage{Records: s.data.copyRecords(), GTIDs: s.data.executed.String()}
	if s.engine == MariaDB {
		position := s.binlog.gtids.state.position()
		for _, gtid := range s.data.slavePos {
			if gtid.Sequence > position.last(gtid.Domain).Sequence {
				position = position.withPosition(gtid)
			}
		}
		image.GTIDs = position.String()
	}
	ss.backupStage = stageNone
	s.changed.Broadcast()
	return ss.sendJSON(image)
}

// cloneStatus describes the last CLONE statement.
type cloneStatus struct {
	state   string
	dir     string
	began   time.Time
	bytes   int64
	failure Error
}

// cloneInstance runs CLONE INSTANCE FROM … DATA DIRECTORY. Unlike MySQL, it does not resume after losing its connection.
func (ss *session) cloneInstance(p *parser) error {
	s := ss.server
	user, host := p.accountName()
	p.accept(":")
	address := net.JoinHostPort(host, p.name())
	p.accept("IDENTIFIED", "BY")
	password := p.name()
	if !p.accept("DATA", "DIRECTORY", "=") {
		return p.unexpected()
	}
	status := &cloneStatus{state: "In Progress", dir: p.name(), began: time.Now()}
	if s.plugins["clone"] == "" {
		return sqlError(1524, "Plugin 'clone' is not loaded")
	}
	s.lastClone = status

	err := ss.copyDonor(address, user, password, status)
	status.state = yesNo(err == nil, "Completed", "Failed")
	if err != nil {
		failure, _ := asError(err)
		status.failure = *failure
	}
	return err
}

func (ss *session) copyDonor(address, user, password string, status *cloneStatus) error {
	s := ss.server
	if err := s.diskOnce(func() error { return os.Mkdir(status.dir, 0o750) }); err != nil {
		return sqlError(1007, "Can't create database '%s'; %v", status.dir, err)
	}
	ctx, cancel := context.WithCancel(s.life)
	defer cancel()
	ss.onInterrupt = cancel

	var image cloneImage
	err := ss.connect(ctx, address, user, password, pluginNative)
	if err == nil {
		s.unlocked(func() { image, err = fetchImage(ss.source) })
	}
	refusal, refused := errors.AsType[*Error](err)
	switch {
	case ss.interrupted:
		return errInterrupted
	case refused:
		return sqlError(3862, "Clone Donor Error: %d : %s.", refusal.Number, refusal.Message)
	case err != nil:
		return sqlError(1158, "Got an error reading communication packets")
	}

	if err := s.diskOnce(func() error { return writeDatadir(status.dir, image.Records) }); err != nil {
		return sqlError(1026, "Error writing file: %v", err)
	}
	status.bytes = int64(len(encodeLines(image.Records...)))
	return nil
}

// cloneTable returns the columns of both clone_status and clone_progress.
func (s *Server) cloneTable() sqleval.Result {
	table := newTable("STATE DESTINATION BEGIN_TIME ERROR_NO ERROR_MESSAGE ESTIMATE DATA")
	if c := s.lastClone; c != nil {
		table.Rows = [][]sqleval.Value{{c.state, c.dir + "/", timestamp(c.began), int64(c.failure.Number), c.failure.Message, c.bytes, c.bytes}}
	}
	return table
}
