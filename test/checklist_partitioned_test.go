package test

// createPartitioned is what a reader who partitions the table does in step 3, before relay setup.
func (p *production) createPartitioned() {
	p.t.Helper()
	p.succeeds(p.quoted("relay outbox create"))
}

// grantPartitioned is what that reader does in step 4, after its first block of SQL.
func (p *production) grantPartitioned() {
	p.t.Helper()
	p.runsSQL()
}
