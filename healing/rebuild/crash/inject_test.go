package crash

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/healing/rebuild/boot"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// faultKind is what happens to a rebuild.
type faultKind string

const (
	killed    faultKind = "sidecar killed"
	told      faultKind = "sidecar told to end"
	rebooted  faultKind = "machine rebooted"
	crashed   faultKind = "mysqld killed"
	leaseLost faultKind = "lease lost"
	diskFull  faultKind = "disk full"
	promoted  faultKind = "promoted"
	cancelled faultKind = "cancelled"
	doomed    faultKind = "new server dies" // at each boot, for a while
	cutOff    faultKind = "network cut"     // for longer than a lease lasts
	failover  faultKind = "primary replaced"
)

var blows = []faultKind{killed, told, rebooted, crashed, leaseLost, diskFull, promoted, cancelled, doomed, cutOff, failover}

// meanwhile is what may happen to a former primary while no sidecar runs.
var meanwhile = []faultKind{failover, promoted, diskFull}

// scheduledFault is a blow that waits for its place.
type scheduledFault struct {
	by faultKind
	at string
}

// injectionPoint is where a blow may fall: a point of the rebuild, or right before or
// after a call, and what there is to be struck.
type injectionPoint struct {
	name    string
	server  bool // one runs,
	open    bool // and somebody may promote it
	leased  bool
	copying bool // the lease
	coming  bool // another server is about to take its place
}

// struckBy says whether a blow would do anything there.
func (p injectionPoint) struckBy(by faultKind) bool {
	switch by {
	case crashed:
		return p.server
	case promoted:
		return p.open
	case told:
		return p.leased || strings.HasPrefix(p.name, "waited.")
	case leaseLost:
		return p.copying // a critical one does not expire
	case doomed:
		return p.coming
	}
	return true
}

// reach is told of every place, and strikes where that is due.
func (w *harness) reach(name string) {
	ending := w.at == "stop.ending" || w.at == "wipe.ending" || w.at == "rewind.ending" // every check has passed: whoever comes now finds a server that goes
	here := injectionPoint{
		name: name, server: w.server != nil, open: w.server != nil && !ending,
		leased:  w.lease != nil,
		copying: w.lease != nil && w.lease.Phase == model.PhaseCopying,
		coming:  w.lease != nil && w.lease.Phase == model.PhaseCritical && (w.server == nil || w.server.data == w.began),
	}
	w.places = append(w.places, here)
	by := faultKind("")
	if w.second > 0 {
		if w.second--; w.second == 0 {
			by = killed
		}
	}
	if w.strike.at == name && here.struckBy(w.strike.by) {
		by, w.strike = w.strike.by, scheduledFault{}
	}
	if by != "" {
		w.path = append(w.path, fmt.Sprintf("%s %s", strings.ToUpper(string(by)), name))
		w.struck(by)
	}
}

// cutFor is how long the others are out of reach.
const cutFor = 3 * time.Minute

// fullFor is how long a disk stays full, or a new server does not come up.
const fullFor = time.Minute

func (w *harness) struck(by faultKind) {
	w.second, w.next = w.next, 0
	switch by {
	case killed, rebooted:
		w.killed, w.orphan = true, w.token
		w.check(w.sidecar.Process.Kill())
		if by == rebooted {
			w.manager.left = true
			w.die()
		}
	case told:
		w.do = "end"
	case crashed:
		w.die()
	case cutOff:
		w.cut, w.copied = w.now.Add(cutFor), slices.Contains(w.path, "stage.end")
		if w.lease != nil && w.lease.Phase == model.PhaseCopying {
			w.lease, w.do = nil, "lose"
		}
	case leaseLost:
		w.lease, w.do = nil, "lose"
	case diskFull:
		w.room(false)
		w.until = w.now.Add(fullFor)
	case doomed:
		w.doomed = w.now.Add(fullFor)
	case promoted:
		w.server.open, w.server.source, w.promoted = mysql.AccessState{}, nil, true
		w.check(w.server.keep())
		if w.former {
			w.made = &promotedState{w.server.uuid, w.server.rows(), w.server.executed}
		}
	case cancelled:
		w.do = "cancel"
	case failover:
		w.moved = w.now
	}
}

// bootMachine is what happens after a reboot before the sidecar runs.
func (w *harness) bootMachine() {
	w.manager = manager{boots: w.manager.boots}
	w.now = w.now.Add(time.Minute)
	if err := boot.Finish(w.state, w.logger()); err != nil {
		w.wrong("finish: %v", err)
	}
	w.start()
}
