// Package upgrade tests the present version with each release of test/releases. Its files begin with:
//
//	upgrade     the table of cases: what relay takes over from which releases
//	rollout     replicas of a consumer of two versions, side by side
//	deprecated  flags and outputs that only earlier releases needed
//
// The remaining files have the cases of that table. A new stored format adds a case since its release.
package upgrade
