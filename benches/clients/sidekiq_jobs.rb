# frozen_string_literal: true

# The application of ../sidekiq_comparison.py.
require "sidekiq"

if ENV["CORNDOGS_ADDRESS"]
  require "corndogs/sidekiq"
  Corndogs::Sidekiq.install(lease: 10, prefetch: ENV.key?("PREFETCH"))
end
Sidekiq.logger.level = :warn

# Appends its number and the time to the ledger.
class Numbered
  include Sidekiq::Job
  LEDGER = File.open("ledger", "a").tap { |file| file.sync = true }

  def perform(number, seconds)
    sleep seconds if seconds.positive?
    LEDGER.write(format("%<number>9d %<time>21.6f\n", number:, time: Time.now.to_f))
  end
end
