package rehearsal

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"resilver/healing/backup"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/mysql"
)

// ReplayFunc applies the binary log archive to the upgraded data, and returns the number of transactions.
type ReplayFunc func(context.Context) (int, error)

// CheckData upgrades the backup m, which is unpacked in datadir, replays the archive, and tries every object. replay is nil
// if there is no archive. What the new server cannot do goes into the report; an error means that the rehearsal could not
// find that out. The data must be discarded afterwards.
func (r *Rehearsal) CheckData(ctx context.Context, datadir string, m *backup.Manifest, replay ReplayFunc) error {
	defer r.noteLimits()
	r.newer.Settings = m.Settings
	brokenBefore, err := r.findBrokenObjects(ctx, datadir, m)
	if err != nil {
		return err
	}

	if usable, err := r.upgrade(ctx, datadir); err != nil || !usable {
		r.notChecked("the archive, the tables and the stored code, because the upgrade has failed")
		return err
	}
	if err := r.replay(ctx, replay); err != nil {
		return err
	}

	objects, err := r.loadObjects(ctx, datadir, m)
	for _, object := range objects {
		r.judge(object, slices.Contains(brokenBefore, objectID(object)), replay != nil)
	}
	return err
}

func objectID(object mysql.LoadedObject) string { return object.Kind + " " + object.Name }

// findBrokenObjects returns the objects that the present series cannot use either, such as a view on a dropped table.
func (r *Rehearsal) findBrokenObjects(ctx context.Context, datadir string, m *backup.Manifest) (broken []string, _ error) {
	const what = "whether an object that fails was broken before the upgrade"
	if r.current == nil {
		r.notChecked("%s, because this host has no server of the backup's series", what)
		return nil, nil
	}

	r.say("Loading the objects with the present server, to tell old faults from new ones")
	started := false
	load := func(ctx context.Context, db *mysql.Server) error {
		started = true
		objects, err := db.LoadObjects(ctx, mysql.LoadOptions{Incomplete: m.Incomplete.Names()})
		for _, object := range objects {
			if object.Failure != "" {
				broken = append(broken, objectID(object))
			}
		}
		return err
	}

	// Without the node's options, whatever needs a plugin that they load would seem to be broken already.
	var err error
	if r.canStartWith(r.presentOptions) {
		try := func() error { return sandbox.Inspect(ctx, r.asOnNode(*r.current, r.presentOptions), datadir, load) }
		err = dropRejected(&r.presentOptions, try, func(*sandbox.OptionError) {}) // some may be meant for the new server
	}
	if !started && ctx.Err() == nil {
		if err != nil {
			r.notChecked("whether an object that already fails only lacks a plugin, because the present server does not start on the copy with this node's options: %v", err)
		}
		current := *r.current
		current.Settings = m.Settings
		err = sandbox.Inspect(ctx, current, datadir, load)
	}
	if err != nil {
		return nil, errors.Join(errors.New("the present server cannot use the backup, so nothing can be said about the new one"), err)
	}
	return broken, context.Cause(ctx)
}

// upgrade upgrades the data, and reports whether the new server can start on it.
func (r *Rehearsal) upgrade(ctx context.Context, datadir string) (usable bool, _ error) {
	r.say("Upgrading the copy to %s", r.target())
	started := time.Now()
	err := sandbox.UpgradeInDirectory(ctx, r.newer, datadir)

	const fix = "correct that on the primary, take a backup, and repeat the rehearsal"
	server, serverFailed := errors.AsType[*sandbox.ServerError](err)
	_, toolFailed := errors.AsType[*sandbox.UpgradeError](err)
	switch {
	case err == nil:
		r.UpgradeSeconds = new(time.Since(started).Seconds())
		return true, nil
	case ctx.Err() != nil:
		return false, err
	case toolFailed:
		r.problem(kindUpgrade, "", err.Error(), fix)
		return true, nil
	case serverFailed && server.GaveUp() && !server.LacksKeyring():
		lines := sandbox.Errors(server.Tail) // each may name another object
		if len(lines) == 0 {
			lines = []string{err.Error()}
		}
		for _, line := range lines {
			r.problem(kindUpgrade, "", line, fix+" (log: "+server.Log+")")
		}
		return false, nil
	}
	return false, err
}

func (r *Rehearsal) replay(ctx context.Context, replay ReplayFunc) error {
	if replay == nil {
		r.notChecked("the cluster's transactions, and any change since the backup, because no binary log archive continues from it (backup.archive_binlogs)")
		return nil
	}

	applied, err := replay(ctx)
	if _, rejected := errors.AsType[*sandbox.RejectedError](err); rejected && ctx.Err() == nil {
		r.problem(kindReplay, "", err.Error(), "such a transaction would stop an upgraded replica: change what sends it, take a backup, and repeat the rehearsal. "+
			"If `resilver backup test` fails in the same way, the backup is at fault")
		r.notChecked("the archived transactions after that one")
		return nil
	}
	if err == nil {
		r.Transactions = &applied
	}
	return err
}

// loadObjects tries every object in a new server that has the node's options, or else only those of the backup.
func (r *Rehearsal) loadObjects(ctx context.Context, datadir string, m *backup.Manifest) (objects []mysql.LoadedObject, err error) {
	r.say("Reading every table, and loading every view, routine, trigger and event")
	load := func(ctx context.Context, db *mysql.Server) (err error) {
		objects, err = db.LoadObjects(ctx, mysql.LoadOptions{ReadRows: true, Incomplete: m.Incomplete.Names()})
		return err
	}

	if r.canStartWith(r.nodeOptions) {
		if started, err := r.withNodeOptions(ctx, datadir, m, load); started || ctx.Err() != nil {
			return objects, err
		}
	}
	r.notChecked("a start with the node's options and plugins")
	err = sandbox.Inspect(ctx, r.newer, datadir, load)
	return objects, err
}

// canStartWith reports whether these options of the node are known, and cannot lead a server to the live one's files.
func (r *Rehearsal) canStartWith(options []string) bool {
	return options != nil && sandbox.CheckIsolation(r.live.Paths) == nil
}

// asOnNode returns the server with the node's options and plugins in place of the backup's.
func (r *Rehearsal) asOnNode(server sandbox.ServeOptions, options []string) sandbox.ServeOptions {
	server.Settings, server.CommandLine.Args, server.FileOptions = nil, r.live.Extensions.PluginLoadOptions(), options
	return server
}

// withNodeOptions starts the new server as the node would, checks its plugins and persisted variables, and calls load.
func (r *Rehearsal) withNodeOptions(ctx context.Context, datadir string, m *backup.Manifest, load func(context.Context, *mysql.Server) error) (started bool, _ error) {
	err := r.untilAccepted(func() error {
		return sandbox.Inspect(ctx, r.asOnNode(r.newer, r.nodeOptions), datadir, func(ctx context.Context, db *mysql.Server) error {
			started = true
			return errors.Join(
				r.checkPlugins(ctx, db, m),
				r.checkPersisted(func(names ...string) (map[string]string, error) { return db.Variables(ctx, names...) }),
				load(ctx, db))
		})
	})
	if !started && ctx.Err() == nil {
		r.problem(kindStart, "", r.target()+" does not start with this node's options: "+err.Error(), "correct the option files")
	}
	return started, err
}

// checkPlugins reports the plugins that the backup's node had loaded, and that the new server lacks.
func (r *Rehearsal) checkPlugins(ctx context.Context, db *mysql.Server, m *backup.Manifest) error {
	active, err := db.ActivePluginNames(ctx)
	if err != nil {
		return err
	}
	for _, plugin := range m.Plugins {
		name, library, _ := strings.Cut(plugin, "=")
		if r.Checked[kindPlugin]++; !slices.Contains(active, name) {
			r.problem(kindPlugin, name, r.target()+" has not loaded it from "+library+", as "+m.Node+" had",
				"unpack its new package too; if there is none, replace or uninstall the plugin on every node")
		}
	}
	return nil
}

// judge adds the result for one object to the report.
func (r *Rehearsal) judge(object mysql.LoadedObject, brokenBefore, hasArchive bool) {
	if object.Skipped != "" {
		r.notChecked("%s, because %s", objectID(object), object.Skipped)
		return
	}
	if r.Checked[object.Kind]++; object.Failure == "" {
		return
	}

	fix := "on the primary, drop it and create it again in a form that both series accept; a name that has become a reserved word needs backticks"
	switch object.Kind {
	case mysql.KindTable:
		fix = "on the primary, convert it with ALTER TABLE ... FORCE, or to another engine"
	case mysql.KindView:
		fix = "on the primary, correct the view, or the table or function that it uses"
	case mysql.KindAccount:
		fix = "on the primary, give it another plugin with ALTER USER, or load that plugin in the option files"
	}
	if brokenBefore {
		r.warn(object.Kind, object.Name, "it already fails before the upgrade: "+object.Failure, "correct it, or drop it")
		return
	}
	if !hasArchive {
		fix += "; then take a backup for the next rehearsal"
	}
	r.problem(object.Kind, object.Name, object.Failure, fix)
}
