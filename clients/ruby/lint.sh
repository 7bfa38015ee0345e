#!/usr/bin/env bash
# Runs RuboCop, and checks the RBS signatures.
set -euo pipefail
cd "$(dirname "$0")"

./install.sh
ruby=../../target/ruby/ruby7
[ -x $ruby ] || exit 0
$ruby -W0 -S rubocop --cache false --format simple
$ruby -S rbs -I sig validate
$ruby test/support/check_signatures.rb
