# frozen_string_literal: true

require "logger"

module Corndogs
  module Sidekiq
    # Copies the records of Sidekiq's and Rails' loggers to the log of the job that their thread is running.
    module LogCapture
      Record = Struct.new(:level, :text, :rewritten)
      # The words with which the standard formatters give the time, level, process and job. The task's page shows those anyway.
      PREAMBLE = /(?<!\S)(?:(?:
        (?:[ptj]id|class)=\S+ | \[?\d{4}-\d\d-\d\dT\S+ | \#\d+\] | [A-Z], | -- | : |
        (?:\e\[[\d;]+m|DEBUG|INFO|WARN|ERROR|FATAL|ANY)+:?
      )\ +)+/x
      private_constant :Record, :PREAMBLE

      class << self
        # Runs before each job, because applications replace their loggers at any time.
        def attach
          extend_logger(::Sidekiq.logger)
          extend_logger(::Rails.logger) if defined?(::Rails.logger)
          # Naming a class that is still to be autoloaded would run its load hooks outside Rails' reloader.
          extend_logger(::ActiveJob::Base.logger) if defined?(::ActiveJob::Base) && !::ActiveJob.autoload?(:Base)
        end

        # Surrounds one call of a logger. A broadcast formats its record once for each destination, and one copy is kept.
        def once(&)
          log = Work.current&.log
          return yield if log.nil? || Thread.current[:corndogs_records]

          begin
            collect(records = [], &)
          ensure
            record = records.find(&:rewritten) || records.max_by { |each| each.text.bytesize }
            Sidekiq.log_sender.write(log, record.level, record.text) if record
          end
        end

        def collect(records)
          outer = Thread.current[:corndogs_records]
          Thread.current[:corndogs_records] = records
          yield
        ensure
          Thread.current[:corndogs_records] = outer
        end

        # Formatters are where Ruby programs redact secrets and add fields, so only their output is stored.
        def note(level, message, output)
          records = Thread.current[:corndogs_records]
          return unless records && output.is_a?(String) && !output.empty?

          output = output.b
          message = message.is_a?(String) && message.b
          records << Record.new(level, message ? condense(output, message) : output, !(message && output.include?(message)))
        end

        private

        def condense(output, message)
          return output unless output.end_with?(ending = "#{message}\n")

          output.delete_suffix(ending).gsub(PREAMBLE, "") << ending
        end

        def extend_logger(logger)
          broadcast = logger.respond_to?(:broadcasts)
          logger.broadcasts.each { |each| extend_logger(each) } if broadcast
          return if logger.is_a?(Patches::Logger) || logger.frozen?

          logger.extend(Patches::Logger) if broadcast || logger.is_a?(::Logger)
        end
      end
    end

    module Patches
      # Extends single loggers, and so also the clones that tagged logging makes of them.
      module Logger
        %i[add log debug info warn error fatal unknown].each do |name|
          define_method(name) do |*arguments, &block|
            # A block that builds a message may log records of its own.
            lazy = block && proc { |*values| LogCapture.collect(nil) { block.call(*values) } }
            LogCapture.once { super(*arguments, &lazy) }
          end
          ruby2_keywords(name)
        end

        def <<(text) = LogCapture.once { super.tap { LogCapture.note(nil, text, text) } }

        private

        def format_message(level, _time, _program, message) = super.tap { |output| LogCapture.note(level, message, output) }
      end
    end
  end
end
