package rowlog

// triggersRan says in an event of a table that the source's triggers have run, and that what
// they changed is in the log too: MariaDB runs the replica's then only where that is enforced.
// MySQL does not know this flag, and runs none for rows of a log.
const triggersRan = 1 << 14

// WithoutTriggers has Statements of this table's rows ask for no triggers.
func (t *Table) WithoutTriggers() { t.mapEvent.body[7] |= triggersRan >> 8 } // flags follow an id of 6 bytes
