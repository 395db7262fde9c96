package state

// definitionErrors are SQL thread errors caused by tables, columns or stored programs that differ from the
// source's.
var definitionErrors = []errorRow{
	{
		errno: 1146, thread: applier, engine: anyEngine, reason: TableMissing, reproduced: true,
		description: "a table is missing",
	},
	{
		errno: 1051, thread: applier, engine: anyEngine, reason: TableMissing, reproduced: true,
		description: "a table to drop is missing",
	},
	{
		errno: 1109, thread: applier, engine: anyEngine, reason: TableMissing,
		description: "a table to change is missing",
	},
	{
		errno: 1932, thread: applier, engine: mariadb, reason: TableMissing,
		description: "a table's file is missing",
	},
	{
		errno: 4092, thread: applier, engine: mariadb, reason: TableMissing, reproduced: true,
		description: "a view to drop is missing",
	},
	{
		errno: 4091, thread: applier, engine: mariadb, reason: TableMissing, reproduced: true,
		description: "a sequence to drop is missing",
	},
	{
		errno: 1049, thread: applier, engine: anyEngine, reason: DatabaseMissing, reproduced: true,
		description: "a database is missing",
	},
	{
		errno: 1008, thread: applier, engine: anyEngine, reason: DatabaseMissing, reproduced: true,
		description: "a database to drop is missing",
	},

	{
		errno: 1007, thread: applier, engine: anyEngine, reason: ObjectExists, reproduced: true,
		description: "a database to create already exists",
	},
	{
		errno: 1050, thread: applier, engine: anyEngine, reason: ObjectExists, reproduced: true,
		description: "a table or view to create already exists",
	},
	{
		errno: 1060, thread: applier, engine: anyEngine, reason: ObjectExists, reproduced: true,
		description: "a column to add already exists",
	},
	{
		errno: 1061, thread: applier, engine: anyEngine, reason: ObjectExists, reproduced: true,
		description: "an index to create already exists",
	},
	{
		errno: 1068, thread: applier, engine: anyEngine, reason: ObjectExists, reproduced: true,
		description: "a primary key to add already exists",
	},
	{
		errno: 1125, thread: applier, engine: anyEngine, reason: ObjectExists,
		description: "a loadable function to create already exists",
	},
	{
		errno: 1304, thread: applier, engine: anyEngine, reason: ObjectExists, reproduced: true,
		description: "a procedure or function to create already exists",
	},
	{
		errno: 1359, thread: applier, engine: anyEngine, reason: ObjectExists, reproduced: true,
		description: "a trigger to create already exists",
	},
	{
		errno: 1476, thread: applier, engine: anyEngine, reason: ObjectExists,
		description: "a foreign server to create already exists",
	},
	{
		errno: 1517, thread: applier, engine: anyEngine, reason: ObjectExists, reproduced: true,
		description: "a partition to add already exists",
	},
	{
		errno: 1537, thread: applier, engine: anyEngine, reason: ObjectExists, reproduced: true,
		description: "an event to create already exists",
	},
	{
		errno: 1813, thread: applier, engine: anyEngine, reason: ObjectExists, reproduced: true,
		description: "a tablespace to create already exists",
	},
	{
		errno: 1826, thread: applier, engine: anyEngine, reason: ObjectExists,
		description: "a foreign key to add already exists",
	},
	{
		errno: 3822, thread: applier, engine: mysql, reason: ObjectExists,
		description: "a CHECK constraint to add already exists",
	},

	{
		errno: 1305, thread: applier, engine: anyEngine, reason: ObjectMissing, reproduced: true,
		description: "a procedure or function is missing",
	},
	{
		errno: 1360, thread: applier, engine: anyEngine, reason: ObjectMissing, reproduced: true,
		description: "a trigger to drop is missing",
	},
	{
		errno: 1477, thread: applier, engine: anyEngine, reason: ObjectMissing,
		description: "a foreign server is missing",
	},
	{
		errno: 1507, thread: applier, engine: anyEngine, reason: ObjectMissing, reproduced: true,
		description: "a partition to drop is missing",
	},
	{
		errno: 1508, thread: applier, engine: anyEngine, reason: ObjectMissing, reproduced: true,
		description: "a partition to drop is the last one on the replica",
	},
	{
		errno: 1516, thread: applier, engine: anyEngine, reason: ObjectMissing,
		description: "partitions to reorganise are missing",
	},
	{
		errno: 1526, thread: applier, engine: anyEngine, reason: ObjectMissing, reproduced: true,
		description: "a row has no partition on the replica",
	},
	{
		errno: 1539, thread: applier, engine: anyEngine, reason: ObjectMissing, reproduced: true,
		description: "an event is missing",
	},
	{
		errno: 1735, thread: applier, engine: anyEngine, reason: ObjectMissing,
		description: "a partition is missing",
	},
	{
		errno: 3011, thread: applier, engine: anyEngine, reason: ObjectMissing,
		description: "a trigger that another one follows is missing",
	},
	{
		errno: 3510, thread: applier, engine: mysql, reason: ObjectMissing, reproduced: true,
		description: "a tablespace is missing",
	},
	{
		errno: 3821, thread: applier, engine: mysql, reason: ObjectMissing,
		description: "a CHECK constraint to drop is missing",
	},
	{
		errno: 3940, thread: applier, engine: mysql, reason: ObjectMissing,
		description: "a constraint to drop is missing",
	},

	{
		errno: 1054, thread: applier, engine: anyEngine, reason: SchemaMismatch, reproduced: true,
		description: "a column is missing",
	},
	{
		errno: 1091, thread: applier, engine: anyEngine, reason: SchemaMismatch, reproduced: true,
		description: "a column or index to drop is missing",
	},
	{
		errno: 1072, thread: applier, engine: anyEngine, reason: SchemaMismatch,
		description: "the column of an index is missing",
	},
	{
		errno: 1176, thread: applier, engine: anyEngine, reason: SchemaMismatch,
		description: "an index is missing",
	},
	{
		errno: 1136, thread: applier, engine: anyEngine, reason: SchemaMismatch, reproduced: true,
		description: "the table has a different number of columns on the replica",
	},
	{
		errno: 1058, thread: applier, engine: anyEngine, reason: SchemaMismatch,
		description: "the table has a different number of columns on the replica",
	},
	{
		errno: 13146, thread: applier, engine: mysql, reason: SchemaMismatch, reproduced: true,
		description: "a column has a different type on the replica",
	},
	{
		errno: 1677, thread: applier, engine: mariadb, reason: SchemaMismatch, reproduced: true,
		description: "a column has a different type on the replica",
	},
	{
		errno: 1678, thread: applier, engine: anyEngine, reason: SchemaMismatch,
		description: "a column has a different type on the replica",
	},
	{
		errno: 1364, thread: applier, engine: anyEngine, reason: SchemaMismatch, reproduced: true,
		description: "a column has no default on the replica",
	},
	{
		errno: 1048, thread: applier, engine: anyEngine, reason: SchemaMismatch, reproduced: true,
		description: "a column is NOT NULL on the replica",
	},
	{
		errno: 1406, thread: applier, engine: anyEngine, reason: SchemaMismatch, reproduced: true,
		description: "a column is shorter on the replica",
	},
	{
		errno: 1264, thread: applier, engine: anyEngine, reason: SchemaMismatch, reproduced: true,
		description: "a numeric column has a smaller range on the replica",
	},
	{
		errno: 1265, thread: applier, engine: anyEngine, reason: SchemaMismatch,
		description: "a column does not accept the value on the replica",
	},
	{
		errno: 1292, thread: applier, engine: anyEngine, reason: SchemaMismatch,
		description: "a column does not accept the value on the replica",
	},
	{
		errno: 1366, thread: applier, engine: anyEngine, reason: SchemaMismatch, reproduced: true,
		description: "a column has a different character set on the replica",
	},
	{
		errno: 1690, thread: applier, engine: anyEngine, reason: SchemaMismatch,
		description: "a value is out of range on the replica",
	},
	{
		errno: 1075, thread: applier, engine: anyEngine, reason: SchemaMismatch,
		description: "the AUTO_INCREMENT column has no index on the replica",
	},
	{
		errno: 1170, thread: applier, engine: anyEngine, reason: SchemaMismatch,
		description: "an indexed column has a different type on the replica",
	},
	{
		errno: 1505, thread: applier, engine: anyEngine, reason: SchemaMismatch, reproduced: true,
		description: "the table has no partitions on the replica",
	},
	{
		errno: 1553, thread: applier, engine: anyEngine, reason: SchemaMismatch,
		description: "an index to drop is used by a foreign key on the replica",
	},
	{
		errno: 1215, thread: applier, engine: anyEngine, reason: SchemaMismatch,
		description: "the parent of a foreign key differs on the replica",
	},
	{
		errno: 1824, thread: applier, engine: mysql, reason: SchemaMismatch, reproduced: true,
		description: "the parent of a foreign key is missing",
	},
	{
		errno: 1005, thread: applier, engine: mariadb, reason: SchemaMismatch, reproduced: true,
		text:        "errno: 150",
		description: "the parent of a foreign key is missing",
	},
	{
		errno: 1822, thread: applier, engine: anyEngine, reason: SchemaMismatch,
		description: "the parent of a foreign key lacks its index on the replica",
	},
	{
		errno: 1828, thread: applier, engine: anyEngine, reason: SchemaMismatch,
		description: "a column to drop is used by a foreign key on the replica",
	},
	{
		errno: 1829, thread: applier, engine: anyEngine, reason: SchemaMismatch,
		description: "a column to drop is used by a foreign key on the replica",
	},
	{
		errno: 1832, thread: applier, engine: anyEngine, reason: SchemaMismatch,
		description: "a column to change is used by a foreign key on the replica",
	},
	{
		errno: 1833, thread: applier, engine: anyEngine, reason: SchemaMismatch,
		description: "a column to change is used by a foreign key on the replica",
	},
	{
		errno: 3105, thread: applier, engine: mysql, reason: SchemaMismatch, reproduced: true,
		description: "a column is generated on the replica",
	},
	{
		errno: 1906, thread: applier, engine: mariadb, reason: SchemaMismatch, reproduced: true,
		description: "a column is generated on the replica",
	},
	{
		errno: 1493, thread: applier, engine: anyEngine, reason: SchemaMismatch, reproduced: true,
		description: "a partition to add does not come last on the replica",
	},
	{
		errno: 3730, thread: applier, engine: mysql, reason: SchemaMismatch, reproduced: true,
		description: "a table to drop has a foreign key to it on the replica",
	},
	{
		errno: 3734, thread: applier, engine: mysql, reason: SchemaMismatch,
		description: "the parent of a foreign key lacks its column on the replica",
	},
	{
		errno: 3780, thread: applier, engine: mysql, reason: SchemaMismatch,
		description: "the parent of a foreign key has a different type on the replica",
	},
	{
		errno: 3819, thread: applier, engine: mysql, reason: SchemaMismatch, reproduced: true,
		description: "a CHECK constraint forbids the row on the replica",
	},
	{
		errno: 4025, thread: applier, engine: mariadb, reason: SchemaMismatch, reproduced: true,
		description: "a CHECK constraint forbids the row on the replica",
	},
	{
		errno: 1347, thread: applier, engine: anyEngine, reason: SchemaMismatch,
		description: "a table is a view on the replica, or a view a table",
	},
	{
		errno: 1356, thread: applier, engine: anyEngine, reason: SchemaMismatch,
		description: "a view's tables or columns are missing",
	},
}
