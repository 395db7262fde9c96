package doctor

// warmUpVariables must be on for a server to warm up its buffer pool, as they are by default.
var warmUpVariables = []struct{ name, effect string }{
	{"innodb_buffer_pool_load_at_startup", "a restarted or rebuilt server starts with a cold buffer pool"},
	{"innodb_buffer_pool_dump_at_shutdown", "a restarted server, and any clone of it, loads an old buffer pool dump or none"},
}

// checkWarmUp lists the servers that do not save their buffer pool at shutdown, or do not load it at startup. The
// findings count as passed, not as warnings: both options are on by default, so an operator has turned them off
// deliberately. settings holds the server variables by node name.
func (f *Findings) checkWarmUp(settings map[string]map[string]string) {
	for _, variable := range warmUpVariables {
		if nodes := groupNodesByValue(settings, variable.name)["OFF"]; len(nodes) > 0 {
			f.Pass("warm-up", "%s is OFF on %s, so %s", variable.name, joinNames(nodes), variable.effect)
		}
	}
}
