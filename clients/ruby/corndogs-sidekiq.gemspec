# frozen_string_literal: true

require_relative "lib/corndogs/sidekiq/version"

Gem::Specification.new do |spec|
  spec.name = "corndogs-sidekiq"
  spec.version = Corndogs::Sidekiq::VERSION
  spec.summary = "Runs Sidekiq applications on the Corndogs job server"
  spec.authors = ["The Corndogs contributors"]
  spec.licenses = ["MIT", "Apache-2.0"]
  spec.files = Dir.glob(["lib/**/*.rb", "sig/**/*.rbs", "LICENSE-*", "README.md"], base: __dir__)
  spec.required_ruby_version = ">= 3.1"
  spec.add_dependency "sidekiq", ">= 7.0", "< 9"
end
