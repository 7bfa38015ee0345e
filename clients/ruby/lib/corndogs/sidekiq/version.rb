# frozen_string_literal: true

module Corndogs
  module Sidekiq
    VERSION = "0.8.0"
  end
end
