package scan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/config/quote"
	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/rows/compare"
	"resilver/healing/rows/repair"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// unbounded is a budget that no repair of rows meets: it takes none.
const unbounded = 1 << 30

// mendLimit bounds a repair: the applier stands meanwhile.
const mendLimit = time.Minute

// decide repairs rows, or says why not; nil: nothing is left of the difference.
func (s *Scanner) decide(ctx context.Context, primary string, d *difference, e *examined) (*difference, error) {
	d.RowsDiffer, d.Also, d.Mended = e.rows, append([]string{}, e.also...), state.Stamp{}
	mine := e.sum(false)
	d.Was, d.Alike = model.RowsDiffer{}, len(e.also) > 0 && mine.Missing+mine.Other == 0 && !e.rows.More
	why, cure := d.Why, d.Cure
	if d.Surplus > 0 { // they stay, unless an operator wants them removed
		if err := s.tell(d, e.text); err != nil {
			return d, err
		}
		d.Listed = d.Surplus - e.rows.Unread
	}
	if d.Why, d.Cure, d.Soon = e.verdict(d); d.Why == "" && d.removes == "" && d.Tries >= maxTries {
		d.Why, d.Cure = why, cure
	}
	var no *model.Refusal
	if d.Why == "" {
		done, err := s.mend(ctx, primary, d, e)
		switch {
		case errors.As(err, &no):
			d.Why, d.Cure, d.Soon = "cannot acquire the rebuild lease: "+no.Reason, "wait for resilver to retry", true
		case errors.Is(err, model.ErrNoQuorum), errors.Is(err, mysql.ErrPosition), errors.Is(err, errAcknowledges):
			d.Why, d.Cure, d.Soon = err.Error(), "wait for resilver to retry", true
		case errors.Is(err, mysql.ErrInTheWay):
			d.Why, d.Tries = mysql.ErrInTheWay.Error(), maxTries
			_, d.Cure = e.surplus(d)
		case err != nil:
			d.Why, d.Cure, d.Tries = "row repair failed: "+err.Error(), e.rebuildAdvice(), d.Tries+1
			if d.removes != "" && e.rows.Missing+e.rows.Other == 0 { // deleting fixes only extra rows
				d.Cure = e.deleteAdvice()
			}
		default:
			if d.removes == "" {
				s.mended(d, e)
			}
			d.Mended = state.StampOf(time.Now())
			if d.Was = e.sum(false); d.removes == "" {
				d.Was.Surplus = 0
			}
			d.RowsDiffer, d.Why, d.Cure = e.left(d)
			if d.WasIn, d.Alike = done.File, len(e.also) > 0; d.Surplus == 0 {
				d.File = done.File
			}
			return d, nil
		}
	}
	var err error
	if d.Surplus == 0 {
		err = s.tell(d, e.text)
	}
	if quote.News(&why, d.Why) {
		s.o.Logger.Warn("rows differ from the primary", "table", d.String(), "reason", d.Why, "file", d.File)
	}
	return d, err
}

// mended remembers which rows were repaired.
func (s *Scanner) mended(d *difference, e *examined) {
	const most = 10_000
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, m := range s.is.Mended {
		if time.Since(m.At.Time) > max(4*e.set.Every, 30*24*time.Hour) {
			delete(s.is.Mended, key)
		}
	}
	var keys []model.Key
	for _, p := range e.parts {
		if !p.alike {
			keys = append(keys, p.rows.Keys...)
		}
	}
	for _, key := range keys[:min(len(keys), most)] {
		if len(s.is.Mended) < most {
			s.is.Mended[idOf(d.TableName, key)] = mended{d.TableName, state.StampOf(time.Now())}
		}
	}
}

// tell writes both versions of rows that stay as they are into a file.
func (s *Scanner) tell(d *difference, text string) error {
	place, err := s.place()
	if err != nil || text == "" {
		return err
	}
	d.File, err = place.Differing("scan-"+idOf(d.TableName, nil), mysql.DifferHead+text)
	return err
}

// mend gives the rows the primary's values, under the lease.
func (s *Scanner) mend(ctx context.Context, primary string, d *difference, e *examined) (done model.Repaired, err error) {
	place, err := s.place()
	if err == nil {
		err = s.spares(ctx, primary)
	}
	if err != nil {
		return done, err
	}
	id := model.NewID(time.Now())
	lease, err := s.o.Leases.Acquire(ctx, model.Request{ID: id, Donor: primary, Method: model.MethodRepair, Trigger: state.TriggerScan,
		By: cmp.Or(d.removes, "resilver"), Budget: model.Budget{NodePerDay: unbounded, ClusterPerHour: unbounded}, Cause: state.State{Since: d.Since}.With(state.Condition{ID: state.RowsDiffer}).Cause()})
	if err != nil {
		return done, err
	}
	if err = s.noteApplierStopped(true); err == nil {
		done, err = s.replace(ctx, primary, id, place, lease, d, e)
		released := repair.Release(context.WithoutCancel(ctx), s.o.Server, s.o.Server.StartApplier, place.Live.Path, s.o.Logger)
		if released == nil {
			released = s.noteApplierStopped(false)
		}
		err = errors.Join(err, released)
	}
	rec := model.Record{Outcome: model.Passed, Method: model.MethodRepair, Repaired: &done, Untouched: true}
	if err != nil && !(errors.Is(err, mysql.ErrInTheWay) && done.Added > 0) { // what can be said of the rest, the list says
		rec.Outcome, rec.Error = model.Cancelled, err.Error()
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), mendLimit)
	defer cancel()
	if failed := lease.Release(ctx, rec); failed != nil {
		s.o.Logger.Warn("cannot release the rebuild lease", "error", failed)
	}
	if err == nil {
		s.o.Logger.Info("rows repaired", "table", d.String(), "removed", done.Removed, "written", done.Added, "file", done.File)
	}
	return done, err
}

// replace has the applier stand, for moments, and rows written.
func (s *Scanner) replace(ctx context.Context, primary, id string, place datadir.Place, lease model.Lease, d *difference, e *examined) (model.Repaired, error) {
	s.holds.Store(true)
	defer s.holds.Store(false)
	limited, end := context.WithTimeout(lease.Context(), mendLimit)
	defer end()
	stop := context.AfterFunc(ctx, end)
	defer stop()
	done, err := repair.Replace(limited, repair.Options{
		Rebuild: id, Since: d.Since, Place: place, Channel: layout.ChannelOf(s.o.Seen()), Server: s.o.Server, MaxRows: e.set.MaxRows, Surplus: mysql.Surplus(d.removes != ""), Stall: patience,
		Compare: func(o compare.Options) *compare.Comparison {
			o = s.comparing(e.set, primary, o)
			ask := o.Ask
			o.Ask = func(ctx context.Context, order model.ChecksumOrder) (model.Checksums, error) {
				order.ClusterID, order.Token = lease.ClusterID(), lease.Token()
				return ask(ctx, order)
			}
			return compare.New(o)
		},
		Serve: s.o.Server.StartApplier, Logger: s.o.Logger, Failpoint: s.o.Failpoint,
	}, e.changed())
	done.From = primary
	return done, err
}

// changed are the ranges that are given the primary's rows.
func (e *examined) changed() (out []model.Walk) {
	for _, p := range e.parts {
		if !p.alike {
			out = append(out, p.Walk)
		}
	}
	return out
}

// errAcknowledges means that the primary's commits would wait for this replica.
var errAcknowledges = errors.New("on MariaDB, row repair briefly stops the I/O thread, which would block commits on the primary while they wait for the replica's semi-sync acknowledgement")

// spares says whether the primary can do without this replica's acknowledgements.
func (s *Scanner) spares(ctx context.Context, primary string) error {
	self := s.o.Seen()
	if self.Flavor != "mariadb" || !self.SemiSync.Replica {
		return nil
	}
	is, err := s.o.State(ctx, primary)
	if sync := is.Observation.SemiSync; err == nil && sync.On && !sync.Lapsed && sync.Clients-1 < sync.Wants {
		err = errAcknowledges
	}
	return err
}

// noteApplierStopped notes that the applier is stopped, before it is.
func (s *Scanner) noteApplierStopped(yes bool) error {
	s.mu.Lock()
	s.is.ApplierStopped = yes
	s.mu.Unlock()
	return s.save()
}

// Holds says that the applier stands just now because rows are repaired here.
func (s *Scanner) Holds() bool { return s.holds.Load() }

// conclude ends a lease under which an earlier process of this sidecar has died.
func (s *Scanner) conclude(ctx context.Context) error {
	l := s.o.Leases.State().InForce()
	if l == nil || l.Holder != s.o.Node || l.Trigger != state.TriggerScan {
		return nil
	}
	return s.o.Leases.Conclude(ctx, l.Token, model.Record{ID: l.ID, Outcome: model.Cancelled, Untouched: true, Error: "the sidecar exited during the row repair; the rows will be checked again"})
}

// goOn has the applier go on where an earlier process has left it standing.
func (s *Scanner) goOn(ctx context.Context) error {
	s.mu.Lock()
	stopped := s.is.ApplierStopped
	s.mu.Unlock()
	if !stopped || !s.o.Idle() {
		return nil
	}
	place, err := s.place()
	if err == nil {
		err = repair.Release(ctx, s.o.Server, s.o.Server.StartApplier, place.Live.Path, s.o.Logger)
	}
	if err != nil {
		return fmt.Errorf("restart the SQL thread after row repair: %w", err)
	}
	return s.noteApplierStopped(false)
}
