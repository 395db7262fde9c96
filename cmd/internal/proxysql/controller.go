package proxysql

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"resilver/config"
)

const (
	// idleInterval separates passes (calls of reconcile) while no health check result changes. Such a pass notices
	// changes within ProxySQL.
	idleInterval = time.Second
	// drainInterval separates passes while transactions finish on a draining primary.
	drainInterval = 10 * time.Millisecond
	// retryInterval follows a pass that failed.
	retryInterval = 100 * time.Millisecond
	// passTimeout limits the admin statements of one pass.
	passTimeout = 5 * time.Second
	// fastPeriod limits fast polling, which would be wasted on a long outage.
	fastPeriod = 15 * time.Second
)

// Options are the dependencies of a [Controller].
type Options struct {
	Config *config.ProxySQL
	Logger *slog.Logger
	// Heartbeat is called after every pass, whether or not it succeeded. It may be nil.
	Heartbeat func()
}

// Controller keeps the rows of one cluster in one ProxySQL up to date.
type Controller struct {
	Options
	admin    admin
	client   *http.Client
	sidecars []*sidecar
	changed  signal
	canDrain atomic.Bool // ProxySQL answered the last pass
	pollFast atomic.Bool // the sidecars are polled at fastInterval

	// Only the goroutine of Run uses the remaining fields.
	lastWriterAt time.Time
	saved        []assignment // on ProxySQL's disk
	lastError    string
	conflict     conflict
}

// New returns a Controller, after reading the password and certificates that the configuration names. It opens no
// connection.
func New(opts Options) (*Controller, error) {
	admin, err := openAdmin(opts.Config)
	if err != nil {
		return nil, err
	}
	c, err := newController(opts, admin)
	if err != nil {
		return nil, errors.Join(err, admin.close())
	}
	return c, nil
}

// newController returns a Controller that changes ProxySQL through admin, with a health check poller for each
// configured server. [Controller.Run] starts the pollers.
func newController(opts Options, admin admin) (*Controller, error) {
	client, err := newHTTPClient(opts.Config.Sidecars)
	if err != nil {
		return nil, err
	}
	scheme := "http://"
	if opts.Config.Sidecars.TLS {
		scheme = "https://"
	}

	c := &Controller{Options: opts, admin: admin, client: client, changed: newSignal()}
	balancerID := newBalancerID()
	for _, node := range slices.Sorted(maps.Keys(opts.Config.Servers)) {
		s, err := parseServer(node, opts.Config.Servers[node])
		if err != nil {
			return nil, fmt.Errorf("servers.%s: %w", node, err)
		}
		c.sidecars = append(c.sidecars, &sidecar{
			server:     s,
			baseURL:    scheme + opts.Config.SidecarAddress(node),
			client:     client,
			balancerID: balancerID,
			canDrain:   &c.canDrain,
			logger:     opts.Logger,
			changed:    c.changed,
			pollNow:    newSignal(),
		})
	}
	return c, nil
}

// parseServer returns the server of the named node, given the HOST:PORT address of its mysqld.
func parseServer(node, address string) (server, error) {
	host, portText, err := net.SplitHostPort(address)
	if err != nil {
		return server{}, err
	}
	port, err := strconv.Atoi(portText)
	return server{node, host, port}, err
}

// newBalancerID returns the ID under which this process registers with the sidecars as a load balancer. It consists of
// the host name and random text, and fits the sidecars' limit of 64 characters.
func newBalancerID() string {
	host, _ := os.Hostname() // only helps an operator to recognize the process
	return fmt.Sprintf("%.50s-%.8s", host, rand.Text())
}

// Run keeps ProxySQL's server statuses up to date until ctx is cancelled, and leaves them unchanged when it returns.
// While ProxySQL is down, Run keeps retrying. It returns an error if ProxySQL rejects the login or manages the
// hostgroups itself. Call it only once.
func (c *Controller) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var polls sync.WaitGroup
	defer func() {
		cancel()
		polls.Wait()
		c.client.CloseIdleConnections()
		_ = c.admin.close() // the connection may be broken already
	}()

	for _, s := range c.sidecars {
		polls.Go(func() { s.watchPrimary(ctx, c.pollInterval) })
		if c.hasReaderHostgroup() {
			polls.Go(func() { s.watchReplica(ctx, c.Config.MaxLag) })
		}
	}

	for {
		next, err := c.reconcile(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if _, refused := errors.AsType[refusalError](err); refused {
			return err
		}
		if err != nil {
			c.handleFailure(err)
			next = retryInterval
		} else {
			c.lastError = ""
		}

		if c.Heartbeat != nil {
			c.Heartbeat()
		}
		c.changed.wait(ctx, next)
	}
}

func (c *Controller) hasReaderHostgroup() bool {
	return c.Config.Hostgroups.Reader != config.NoHostgroup
}

// pollInterval returns the current delay between two polls of a sidecar's /primary check.
func (c *Controller) pollInterval() time.Duration {
	if c.pollFast.Load() {
		return min(fastInterval, c.Config.Sidecars.Interval)
	}
	return c.Config.Sidecars.Interval
}

// reconcile sets ProxySQL's server statuses according to the sidecars' latest health checks, and returns the delay
// until it should be called again. It changes nothing until every sidecar has been polled once.
func (c *Controller) reconcile(ctx context.Context) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, passTimeout)
	defer cancel()

	current, err := c.admin.read(ctx)
	if err != nil {
		return 0, err
	}
	if !c.canDrain.Swap(true) { // this is the first response since the start or since a failure
		c.Logger.Info("connected to ProxySQL", "address", c.Config.Admin.Address)
		c.warnAboutSetup(ctx, current)
	}

	// Take the health check results only now, so that a slow read of ProxySQL does not leave them out of date.
	nodes, complete := c.observe()
	if !complete {
		return idleInterval, nil
	}
	desired := makePlan(c.Config.Hostgroups, nodes, current)
	c.adjustPollRate(desired)
	c.warnAboutConflict(desired)
	drainPending := c.reportDrains(nodes, current)

	changes := desired.changes(current)
	if len(changes) > 0 {
		if err := c.admin.apply(ctx, changes); err != nil {
			return 0, err
		}
		for _, change := range changes {
			c.Logger.Info("server status set", "node", change.node, "hostgroup", change.hostgroup, "status", change.status, "reason", change.reason)
		}
	}
	c.saveStatusesToDisk(ctx, desired)

	if drainPending {
		return drainInterval, nil
	}
	return idleInterval, nil
}

// observe returns the latest health check results of all nodes. complete is false until every sidecar has answered or
// failed once, because a sidecar that has not been polled yet must not be taken for unreachable.
func (c *Controller) observe() (nodes []observation, complete bool) {
	for _, s := range c.sidecars {
		node, polled := s.observe(c.hasReaderHostgroup())
		if !polled {
			return nil, false
		}
		nodes = append(nodes, node)
	}
	return nodes, true
}

// adjustPollRate turns fast polling of the sidecars on or off. It is on while no node or several nodes claim to be the
// primary, because clients are then waiting for a writer. It stays on for at most fastPeriod.
func (c *Controller) adjustPollRate(desired plan) {
	settled := len(desired.claimants) == 1
	if settled || c.lastWriterAt.IsZero() {
		c.lastWriterAt = time.Now()
	}

	fast := !settled && time.Since(c.lastWriterAt) < fastPeriod
	wasFast := c.pollFast.Swap(fast)
	if fast && !wasFast {
		for _, s := range c.sidecars {
			s.pollNow.send()
		}
	}
}

// reportDrains tells the sidecars when ProxySQL has drained their servers for a switchover. A server is drained once it
// is offline in ProxySQL and none of its connections is in use. The report travels with the next health check request.
// pending is true if some server is still draining. nodes must be in the order of c.sidecars.
func (c *Controller) reportDrains(nodes []observation, current table) (pending bool) {
	for i, node := range nodes {
		var finished uint64
		if current.isDrained(node.server, c.Config.Hostgroups) {
			finished = node.drain
		} else if node.draining() {
			pending = true
		}
		if c.sidecars[i].setFinishedDrain(finished) {
			c.Logger.Info("server drained", "node", node.node)
		}
	}
	return pending
}

// saveStatusesToDisk writes changed server statuses to ProxySQL's disk, so that a restarted ProxySQL does not send
// writes to a former primary. It does nothing while no node is chosen to receive writes, so that a disk write never
// lengthens a switchover. A failure is only logged, because [Controller.reconcile] corrects the statuses after a
// restart of ProxySQL anyway.
func (c *Controller) saveStatusesToDisk(ctx context.Context, desired plan) {
	sameStatus := func(a, b assignment) bool { return a.status == b.status }
	if desired.writer == "" || slices.EqualFunc(desired.rows, c.saved, sameStatus) {
		return
	}

	c.saved = desired.rows
	if err := c.admin.save(ctx, desired.rows); err != nil {
		c.Logger.Warn("cannot save the server statuses for ProxySQL's next start", "error", err)
	}
}

// handleFailure resets the controller after a failure to read or update ProxySQL, and logs the error unless it repeats
// the previous one. ProxySQL may be restarting with other server statuses. So handleFailure clears c.saved, the
// statuses known to be on ProxySQL's disk. It also stops telling the sidecars that this process can drain, or has
// drained, a server's connections for a switchover.
func (c *Controller) handleFailure(err error) {
	c.canDrain.Store(false)
	c.saved = nil
	c.pollFast.Store(false)
	for _, s := range c.sidecars {
		s.setFinishedDrain(0)
	}

	if err.Error() != c.lastError {
		c.lastError = err.Error()
		c.Logger.Error("cannot update ProxySQL; retrying", "address", c.Config.Admin.Address, "error", err)
	}
}
