package lab

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/google/renameio/v2"

	"resilver/healing/statedir"
)

// Cluster is a lab: its nodes on this machine, db1 the primary at first.
type Cluster struct {
	Dir   string // absolute
	Nodes []*Node

	setup  setup
	engine *engine
	id     identity
	out    io.Writer
}

// The files that describe a lab: one for its users, one for the lab itself.
const (
	descriptionFile = "lab.json"
	setupFile       = "setup.json"

	// Secrets, one for all nodes: of replication, and of the sidecars where
	// they need one.
	replPassword    = "repl.password"
	sidecarPassword = "sidecar.password"
)

// setup is what a lab must remember to be started again.
type setup struct {
	Engine   string            `json:"engine"`
	Version  string            `json:"version"`
	Mysqld   string            `json:"mysqld"`
	Client   string            `json:"client"`
	Root     string            `json:"root"`     // of an unpacked server, or empty
	Resilver string            `json:"resilver"` // empty: bare mysqlds
	Subnet   int               `json:"subnet"`
	Nodes    int               `json:"nodes"`
	Layout   string            `json:"layout"`
	Hosts    bool              `json:"hosts"`
	PoolMB   int               `json:"pool_mb"`
	Set      map[string]string `json:"set"`
	Options  []string          `json:"options"` // of the servers
}

// description is lab.json.
type description struct {
	Engine  string        `json:"engine"`
	Version string        `json:"version"`
	Client  []string      `json:"client"`
	Nodes   []Description `json:"nodes"`
}

// Open takes up the lab in dir, whatever of it runs. What it does later is
// told to out.
func Open(dir string, out io.Writer) (*Cluster, error) {
	id, err := whoami()
	if err != nil {
		return nil, err
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return nil, fmt.Errorf("make a path absolute: %w", err)
	}
	c := &Cluster{Dir: dir, id: id, out: out}
	there, err := statedir.Load(filepath.Join(dir, setupFile), &c.setup)
	if err != nil {
		return nil, err
	}
	if !there {
		return nil, fmt.Errorf("no lab in %s: start one with resilver-lab up --dir %s", dir, dir)
	}
	if c.engine, err = engineOf(c.setup.Engine); err != nil {
		return nil, fmt.Errorf("read the lab's setup: %w", err)
	}
	return c, c.addNodes()
}

func (c *Cluster) addNodes() error {
	for i := 1; i <= c.setup.Nodes; i++ {
		n, err := newNode(c, c.Dir, c.setup.Subnet, i)
		if err != nil {
			return err
		}
		c.Nodes = append(c.Nodes, n)
	}
	return nil
}

// Close gives back this process's connections; the lab goes on.
func (c *Cluster) Close() error {
	var errs []error
	for _, n := range c.Nodes {
		errs = append(errs, n.db.Close())
	}
	return errors.Join(errs...)
}

// Node returns node number i, from 1: Node(2) is db2. It panics where there
// is none.
func (c *Cluster) Node(i int) *Node { return c.Nodes[i-1] }

// Named returns the node of that name.
func (c *Cluster) Named(name string) (*Node, error) {
	var names []string
	for _, n := range c.Nodes {
		if n.Name == name {
			return n, nil
		}
		names = append(names, n.Name)
	}
	return nil, fmt.Errorf("no node %q: this lab has %v", name, names)
}

// Engine is what the lab's servers are: MySQL or MariaDB.
func (c *Cluster) Engine() string { return c.setup.Engine }

// Series is the series of the lab's servers, as 11.8.
func (c *Cluster) Series() string {
	return strings.Join(strings.SplitN(c.setup.Version, ".", 3)[:2], ".")
}

// Version names the engine and its version, for a test's output.
func (c *Cluster) Version() string { return c.setup.Engine + " " + c.setup.Version }

// Binary is the path of resilver, empty in a lab of bare mysqlds.
func (c *Cluster) Binary() string { return c.setup.Resilver }

// others are all nodes but n.
func (c *Cluster) others(n *Node) []*Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(other *Node) bool { return other == n })
}

// JSON is the text of lab.json.
func (c *Cluster) JSON() ([]byte, error) { return os.ReadFile(filepath.Join(c.Dir, descriptionFile)) }

func (c *Cluster) writeDescription() error {
	d := description{Engine: c.setup.Engine, Version: c.setup.Version, Client: []string{c.setup.Client, "-u" + c.engine.user(c.id)}}
	for _, n := range c.Nodes {
		d.Nodes = append(d.Nodes, n.Description)
	}
	return c.writeJSON(descriptionFile, d)
}

func (c *Cluster) writeJSON(name string, value any) error {
	text, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return renameio.WriteFile(filepath.Join(c.Dir, name), append(text, '\n'), 0o644)
}

// say reports progress.
func (c *Cluster) say(format string, args ...any) {
	fmt.Fprintf(c.out, format+"\n", args...)
}
