# frozen_string_literal: true

module Corndogs
  module Sidekiq
    VERSION = "0.6.0"
  end
end
