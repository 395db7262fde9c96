package rebuild

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"

	"resilver/config/secret"
	"resilver/healing/datadir"
	"resilver/healing/mysqld"
	"resilver/healing/retry"
	"resilver/healing/statedir"
	"resilver/watchdog/replica"
)

// replicationFiles hold a MariaDB replica's source and place in its logs. It
// syncs master.info every 10,000 events (sync_master_info): with the power they
// would be lost whole, and the new copy would boot without a source.
const replicationFiles = "*.info"

// attach makes the new server a replica of the present primary, with this
// node's own account and options; nothing replicates before. A server that
// dies meanwhile is started again by its manager, and asked again; one that
// is in use already is left alone.
func (r *Rebuild) attach(ctx context.Context) error {
	source, err := r.presentSource(ctx)
	if err != nil {
		return err
	}
	for {
		obs := r.o.Server.Observe(ctx)
		err := errors.New(obs.Err)
		if obs.Reachable {
			if err := r.ours(obs); err != nil {
				return err
			}
			if err = r.setAgain(ctx); err == nil {
				err = r.o.Server.Attach(ctx, source.Patient(obs.Flavor))
			}
			if err == nil {
				if err := datadir.SyncFiles(r.j.Live.Path, replicationFiles); err != nil {
					r.log.Warn("not synced", "error", err)
				}
				return nil
			}
		}
		if obs.Reachable && !errors.Is(err, replica.ErrDown) && !errors.Is(err, replica.ErrHung) {
			return err
		}
		if retry.Wait(ctx, bootPause) != nil {
			return errors.Join(err, context.Cause(ctx))
		}
	}
}

// presentSource derives the source anew: the cluster may have another primary
// than when the copy began. Where it has not, the address stays as this node
// had it.
func (r *Rebuild) presentSource(ctx context.Context) (replica.SourceConfig, error) {
	source, err := r.source()
	if err != nil {
		return source, err
	}
	primary, err := r.presentPrimary(ctx)
	if err != nil || primary.Report.Node == r.j.Primary {
		return source, err
	}
	host, port, err := net.SplitHostPort(primary.Observation.Address)
	if err != nil {
		return source, fmt.Errorf("the present primary's address: %w", err)
	}
	source.Host = host
	source.Port, err = strconv.Atoi(port)
	return source, err
}

// source is what the label says of it, with the password.
func (r *Rebuild) source() (source replica.SourceConfig, err error) {
	source = r.j.Source
	source.Password, err = r.keptPassword()
	return source, err
}

// keepPassword sets the source's password aside for the job that attaches.
func (r *Rebuild) keepPassword() error {
	return statedir.Save(mysqld.PasswordPath(r.o.StateDir), []byte(r.password.Reveal()))
}

func (r *Rebuild) keptPassword() (secret.Secret, error) {
	if !r.password.IsZero() {
		return r.password, nil
	}
	b, err := os.ReadFile(mysqld.PasswordPath(r.o.StateDir))
	if err == nil {
		return secret.New(string(b)), nil
	}
	if r.o.ConfiguredPassword().IsZero() {
		return secret.Secret{}, fmt.Errorf("the source's password: %w", err)
	}
	return r.o.ConfiguredPassword(), nil
}
