package rehearsal

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"resilver/healing/node/datadir"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/model"
)

// CheckOptions has the new binary read the node's option files and command line. It needs no data. The error is only
// that of ctx.
func (r *Rehearsal) CheckOptions(ctx context.Context) error {
	if len(r.live.CommandLine.Prefix) == 0 || r.live.Observation.Flavor != r.newer.Flavor {
		r.notChecked("the option files, because no sidecar has recorded how this host runs such a server: run the command on a data node, as root")
		return nil
	}

	r.say("Checking this node's options")
	if err := r.checkOptions(ctx); err != nil {
		r.nodeOptions = nil
		r.notChecked("the option files: %v", err)
	}
	return context.Cause(ctx)
}

func (r *Rehearsal) checkOptions(ctx context.Context) (err error) {
	present := sandbox.ServeOptions{Flavor: r.newer.Flavor, CommandLine: r.newer.CommandLine, Paths: r.live.Paths}
	present.CommandLine.Prefix = r.live.CommandLine.Prefix
	if present.FileOptions, err = r.readOptions(ctx, present); err != nil {
		return err
	}
	if r.nodeOptions, err = r.readOptions(ctx, r.newer); err != nil {
		return err
	}
	r.presentOptions, r.Checked[kindOption] = present.FileOptions, len(r.nodeOptions)

	for _, option := range present.FileOptions {
		if name := sandbox.OptionName(option); !slices.Contains(r.nodeOptions, option) {
			r.warn(kindOption, name, r.target()+" does not read the group of the option file that has it",
				"if it is still needed, move it to the group [mysqld]"+r.locate(name))
		}
	}

	// A validation loads no components, so their options wait for the real start.
	plugins := r.live.Extensions.PluginLoadOptions()
	withoutComponents := func(options []string) []string {
		return slices.DeleteFunc(slices.Clone(options), func(option string) bool { return strings.Contains(sandbox.OptionName(option), ".") })
	}
	newer := r.newer
	err = r.untilAccepted(func() error {
		newer.FileOptions = withoutComponents(r.nodeOptions)
		return sandbox.ValidateFileOptions(ctx, newer, plugins)
	})
	if err != nil {
		r.problem(kindStart, "", err.Error(), "correct the option files")
		return errors.New("those after the one that is rejected")
	}

	present.FileOptions, newer.FileOptions = withoutComponents(present.FileOptions), r.withoutPackagedOptions(newer.FileOptions)
	before, beforeErr := sandbox.OptionValues(ctx, present, plugins)
	after, afterErr := sandbox.OptionValues(ctx, newer, plugins)
	if err := errors.Join(beforeErr, afterErr); err != nil {
		r.notChecked("changed defaults, and options that have lost their effect: %v", err)
		return nil
	}
	r.newerValues = after
	r.compareOptions(before, after)
	return nil
}

// readOptions returns the options that the server's binary gets from the live server's files and command line.
func (r *Rehearsal) readOptions(ctx context.Context, server sandbox.ServeOptions) ([]string, error) {
	server.CommandLine.Args = r.live.CommandLine.Args
	options, err := sandbox.EffectiveOptions(ctx, server.CommandLine)
	if slices.Contains(options, sandbox.HiddenOption) {
		r.notChecked("the options whose names begin with password, because MySQL does not print them")
		options = slices.DeleteFunc(options, func(option string) bool { return option == sandbox.HiddenOption })
	}
	for i, option := range options { // a backup has no certificates
		name, value, _ := strings.Cut(option, "=")
		if slices.Contains(tlsFileOptions, sandbox.OptionName(option)) && value != "" && !filepath.IsAbs(value) {
			options[i] = name + "=" + filepath.Join(r.live.Datadir, value)
		}
	}
	return append([]string{}, options...), err
}

var tlsFileOptions = []string{"ssl_ca", "ssl_capath", "ssl_cert", "ssl_key", "ssl_crl", "ssl_crlpath"}

// untilAccepted calls try until the new server rejects none of r.nodeOptions, and reports each that it does.
func (r *Rehearsal) untilAccepted(try func() error) error {
	return dropRejected(&r.nodeOptions, try, func(rejected *sandbox.OptionError) {
		if where := r.locate(rejected.Name); rejected.Unknown {
			r.problem(kindOption, rejected.Name, r.target()+" does not know it, and would not start",
				"remove it on every node"+where+"; if it belongs to a plugin, unpack that plugin's new package too")
		} else {
			r.problem(kindOption, rejected.Name, r.target()+" rejects its value", "change it on every node"+where)
		}
	})
}

// dropRejected calls try until it rejects none of the options. A server names only the first, so each is left out in turn.
func dropRejected(options *[]string, try func() error, dropped func(*sandbox.OptionError)) error {
	for {
		err := try()
		rejected, ok := errors.AsType[*sandbox.OptionError](err)
		if !ok {
			return err
		}
		isRejected := func(option string) bool { return sandbox.OptionName(option) == rejected.Name }
		if !slices.ContainsFunc(*options, isRejected) {
			return err
		}
		*options = slices.DeleteFunc(*options, isRejected)
		dropped(rejected)
	}
}

// locate says where an option is set, to follow a sentence about it.
func (r *Rehearsal) locate(name string) string {
	lines := sandbox.MatchingLines(r.live.CommandLine.Args, func(options []string) bool { return sandbox.OptionName(options[0]) == name })
	if len(lines) == 0 {
		return " (see mysqld's command line and option files)"
	}
	return " (" + strings.Join(lines, ", ") + ")"
}

// sessionDefaults change what a client's statement does, but are no data variables because the binary log carries them or
// their effect.
var sessionDefaults = []string{"sql_mode", "transaction_isolation", "innodb_snapshot_isolation", "binlog_format"}

// compareOptions warns of options that the new binary ignores, and of changed defaults that can change data. before and
// after have all options of the two binaries.
func (r *Rehearsal) compareOptions(before, after map[string]string) {
	for _, option := range r.nodeOptions {
		name := sandbox.OptionName(option)
		_, had := before[name]
		if _, has := after[name]; had && !has {
			r.warn(kindOption, name, r.target()+" ignores it", "remove it"+r.locate(name)+", and look in the release notes for its successor")
		}
	}

	if _, had := before["character_set_collations"]; !had { // a server without it behaves as if it were empty
		before["character_set_collations"] = ""
	}
	for _, name := range slices.Concat(model.DataVariables(), sessionDefaults) {
		old, had := before[name]
		if now, has := after[name]; had && has && now != old {
			r.warn(kindDefault, name, fmt.Sprintf("it changes from %q to %q", old, now),
				fmt.Sprintf("to keep the present behaviour, set loose_%s=%q on every node, in an option file that no package owns", name, old))
		}
	}
}

// checkPersisted reports the variables in the live mysqld-auto.cnf that the new server lacks. known returns those that it has.
func (r *Rehearsal) checkPersisted(known func(names ...string) (map[string]string, error)) error {
	live, err := datadir.RefOf(r.live.Datadir)
	var persisted map[string]string
	if err == nil {
		persisted, err = datadir.ReadPersistedVariables(live)
	}
	if err != nil {
		r.notChecked("the persisted variables: %v", err)
	}
	if len(persisted) == 0 {
		return nil
	}

	names := slices.Sorted(maps.Keys(persisted))
	present, err := known(names...)
	if err != nil {
		return err
	}
	for _, name := range names {
		_, listed := r.newerValues[name] // a temporary mysqld turns some plugins off, such as mysqlx
		if _, has := present[name]; !has && !listed {
			r.problem(kindOption, name, "it is persisted in mysqld-auto.cnf, but "+r.target()+" does not know it", "run `RESET PERSIST "+name+"` on every node")
		}
	}
	r.Checked[kindOption] += len(names)
	r.notChecked("whether %s accepts the values of the persisted variables", r.target())
	return nil
}
