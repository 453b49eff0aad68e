package test

// createPartitioned is what a reader who partitions the table does in step 3, before relay setup.
func (p *production) createPartitioned() {
	p.t.Helper()
	p.succeeds(`relay outbox create --database-url "$ADMIN_DATABASE_URL" --partition-by day`)
}

// grantPartitioned is what that reader does in step 4, after its first block of SQL.
func (p *production) grantPartitioned() {
	p.t.Helper()
	for _, partition := range p.column(p.pool, "SELECT relid::text FROM pg_partition_tree('outbox') WHERE isleaf") {
		p.exec("ALTER TABLE " + partition + " OWNER TO app")
	}
	p.exec("GRANT app TO relay")
}
