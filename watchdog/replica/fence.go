package replica

import (
	"context"
	"errors"
	"net"
	"time"
)

// Fence closes a primary whose lease ends, whatever is in the way, and tells no client that a commit is
// done which no replica has. After an error it may be open, and without semi-sync: it has to be killed.
func (s *Server) Fence(ctx context.Context) error {
	closer, err := s.session(ctx)
	if err != nil {
		return err
	}
	closed := make(chan error, 1)
	go func() {
		defer closer.drop()
		closed <- closer.exec(ctx, closeLimit, "close the primary", "SET GLOBAL "+closer.version.words().closes+" = ON")
	}()
	return s.with(ctx, func(ss *session) error {
		for {
			select {
			case err := <-closed:
				return errors.Join(err, ss.endClients(ctx))
			case <-time.After(followPause / 5):
			}
			if err := ss.clearTheWay(ctx, closer.id); err != nil {
				return err
			}
		}
	})
}

// clearTheWay ends what the session that closes the server waits for. Writers that come later wait
// behind that one, so none is left to hear it when MySQL lets go of commits that wait for a replica, which
// KILL does not make it do.
func (ss *session) clearTheWay(ctx context.Context, closer uint64) error {
	waits, err := ss.query(ctx, "list sessions", "SELECT ID FROM "+ss.version.words().sessions+" WHERE ID = ? AND COMMAND = 'Query'", closer)
	if err != nil || len(waits) == 0 {
		return err
	}
	if err := ss.endClients(ctx); err != nil || ss.version.flavor == flavorMariaDB {
		return err
	}
	v, err := ss.semiSync(ctx)
	if err == nil {
		_, err = v.set(ctx, ss, sourceSide+"enabled", "OFF")
	}
	return err
}

// Greets says that the server speaks to a new connection, as it does beside a lock or a full disk.
func (s *Server) Greets(ctx context.Context) bool {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", s.o.Socket)
	if err != nil {
		return false
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	_, err = conn.Read(make([]byte, 1))
	return err == nil
}
