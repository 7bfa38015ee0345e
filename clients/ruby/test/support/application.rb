# frozen_string_literal: true

# The application whose processes tests/python/languages/test_sidekiq.py starts.
require "corndogs/sidekiq"

Corndogs::Sidekiq.install(**JSON.parse(ENV.fetch("INSTALL_OPTIONS"), symbolize_names: true))

class Gated
  include Sidekiq::Job
  sidekiq_options retry: false

  def perform(name, successor = nil)
    File.write("started", "#{name}\n", mode: "a")
    sleep 0.02 until File.exist?("go")
    Gated.perform_async(successor) if successor
    File.write("finished", "#{name}\n", mode: "a")
  end
end
